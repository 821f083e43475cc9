// Package dashboard is the page on which people watch jobs in a browser. It stands on the jobs
// service alone (coordpb.JobsClient), so that every replica can show it, and a program that reaches
// a coordinator.
//
//	/              the page; ?job=NAME shows that job, &with=NAME a second one over it
//	/events        what is new, as server-sent events; the page's script reads them
//	/steps         a part of a job's steps, for charts that are zoomed in
//	/figures/NAME  a figure of a sweep's report
//	/ask           POST: asks the best prompt so far of a job
//	/jobs/submit   POST: puts a job into the queue
//	/jobs/cancel   POST: ends a job
//	/jobs/next     POST: puts a job before all others that wait
//	/static/       the page's styles and scripts
//
// The HTML is made here, by the templates of page.html, for the first answer and for each change
// after it. The script puts changed parts in place and draws the charts. So the tables are there
// without JavaScript, and hostile names are escaped in one place.
//
// static/uplot.js and static/uplot.css are uPlot 1.6.32 (github.com/leeoniya/uPlot), as its npm
// package has them in dist/uPlot.iife.min.js and dist/uPlot.min.css; its license is in
// static/uplot.LICENSE.
package dashboard
