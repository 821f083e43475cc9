// Package browser tests the dashboard with real programs and a real browser (make browser-test). It
// is a module of its own, so that the browser's driver weighs on nobody else.
package browser
