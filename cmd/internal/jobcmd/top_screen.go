package jobcmd

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/rundir"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/jobview"
)

// wish is what a key asks of the program, beyond the screen.
type wish struct {
	kind wishKind
	job  *coordpb.Job // to cancel
}

type wishKind int

const (
	wishNothing wishKind = iota
	wishQuit
	wishCancel // a job
	wishLook   // at the coordinator, without waiting for the next second
)

// topScreen is what dpt top shows, and what the user has chosen there.
type topScreen struct {
	view
	chosen   string       // id of a job; "" for the first one
	openedID string       // of the job that the whole screen is about; "" for none
	asks     *coordpb.Job // whether to cancel it
	message  string       // how the last wish has ended
}

// show takes in what a coordinator has said, or that none answers.
func (s *topScreen) show(v view) {
	if v.trouble != "" {
		s.trouble = v.trouble
		return
	}
	s.view = v
}

// press takes in a key.
func (s *topScreen) press(k string) wish {
	s.message = ""
	if k == "ctrl+c" {
		return wish{kind: wishQuit}
	}
	if job := s.asks; job != nil {
		if s.asks = nil; k == "y" {
			s.message = "cancelling " + job.Name
			return wish{wishCancel, job}
		}
		return wish{}
	}
	jobs := s.inOrder()
	at := s.place(jobs)
	switch k {
	case "q":
		return wish{kind: wishQuit}
	case "up", "k", "down", "j":
		if k == "up" || k == "k" {
			at--
		} else {
			at++
		}
		if at >= 0 && at < len(jobs) {
			s.chosen = jobs[at].Id
		}
	case "enter":
		if at < len(jobs) {
			s.chosen, s.openedID = jobs[at].Id, jobs[at].Id
			return wish{kind: wishLook}
		}
	case "esc", "backspace":
		s.openedID = ""
		return wish{kind: wishLook}
	case "c":
		if at >= len(jobs) {
			break
		}
		if j := jobs[at]; j.Status == string(fsm.Running) || j.Status == string(fsm.Waiting) {
			s.asks = j
		} else {
			s.message = fmt.Sprintf("%s is %s already", j.Name, j.Status)
		}
	}
	return wish{}
}

// inOrder are the jobs as the screen lists them.
func (s *topScreen) inOrder() []*coordpb.Job {
	queue, over := jobview.InOrder(s.list.GetJobs())
	return append(queue, over...)
}

// place is where the chosen job is in the list.
func (s *topScreen) place(jobs []*coordpb.Job) int {
	return max(0, slices.IndexFunc(jobs, func(j *coordpb.Job) bool { return j.Id == s.chosen }))
}

// lines are the rows of a screen of that size.
func (s *topScreen) lines(width, height int) []string {
	var b strings.Builder
	if s.trouble != "" {
		fmt.Fprintf(&b, "%s\n\n", s.trouble)
	}
	if s.list == nil {
		return cut(b.String(), width, height)
	}
	shown := s.running()
	if s.opened != nil {
		shown = s.opened
	}
	s.writeCourse(&b, shown, width)
	if s.opened != nil {
		all := rundir.Status{Cluster: s.list.Cluster}
		_ = writeJob(&b, s.opened, &all) // to memory
	} else {
		fmt.Fprintf(&b, "%s\n\n", jobview.Cluster(s.list.Cluster))
		if workers := s.list.Cluster.GetWorkers(); len(workers) > 0 {
			_ = writeWorkers(&b, workers) // to memory
			b.WriteString("\n")
		}
		s.writeQueue(&b, height-2-strings.Count(b.String(), "\n")) // beside its header and the last line
	}
	lines := cut(b.String(), width, height-1)
	for len(lines) < height-1 {
		lines = append(lines, "")
	}
	return append(lines, cut(s.footer(), width, 1)...)
}

// footer is the last line: a question, an answer, or the keys.
func (s *topScreen) footer() string {
	switch {
	case s.asks != nil:
		return fmt.Sprintf("Cancel %s? What it has written so far stays. y: yes, any other key: no", s.asks.Name)
	case s.message != "":
		return s.message
	case s.openedID != "":
		return "Esc: back   c: cancel   q: quit"
	}
	return "up, down: choose   Enter: open   c: cancel   q: quit"
}

// writeCourse says how far a job is, and draws the course of its loss.
func (s *topScreen) writeCourse(b *strings.Builder, j *coordpb.Job, width int) {
	if j == nil {
		b.WriteString("no job runs\n")
		return
	}
	fmt.Fprintf(b, "%s  step %d of %d after %s", j.Name, j.Step, j.TotalSteps, format.Duration(j.Seconds))
	if j.SecondsLeft > 0 {
		fmt.Fprintf(b, ", %s left", format.Duration(j.SecondsLeft))
	}
	if j.Last != nil {
		fmt.Fprintf(b, ", %.0f tokens/s", j.Last.TokensPerSecond)
	}
	if j.Best != nil {
		fmt.Fprintf(b, ", best %s at step %d", jobview.Score(j.Best), j.Best.Step)
	}
	if n := len(s.steps); n > 0 {
		text := fmt.Sprintf("\nloss %.4f  ", s.steps[n-1].Loss)
		b.WriteString(text + sparkline(s.steps, max(0, min(width-len(text), 100))))
	}
	b.WriteString("\n")
}

// writeQueue lists the jobs on as many rows as there are, the chosen one among them.
func (s *topScreen) writeQueue(b *strings.Builder, rows int) {
	rows = max(0, rows)
	jobs := s.inOrder()
	at := s.place(jobs)
	from := max(0, min(at-rows/2, len(jobs)-rows))
	t := tabwriter.NewWriter(b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "  JOB\tSTATUS\tSTEP\tBEST")
	for i, j := range jobs[from:min(len(jobs), from+rows)] {
		mark := " "
		if from+i == at {
			mark = ">"
		}
		best := strings.Join(strings.Fields(j.Reason), " ")
		if j.Best != nil {
			best = jobview.Score(j.Best)
		}
		steps := ""
		if j.TotalSteps > 0 {
			steps = fmt.Sprintf("%d/%d", j.Step, j.TotalSteps)
		}
		fmt.Fprintf(t, "%s %s\t%s\t%s\t%s\n", mark, j.Name, j.Status, steps, best)
	}
	_ = t.Flush() // to memory
}

// cut are the lines of a text that fit on a screen.
func cut(text string, width, height int) []string {
	var clean strings.Builder
	_, _ = io.WriteString(cli.Printable(&clean), strings.TrimRight(text, "\n")) // to memory
	lines := strings.Split(clean.String(), "\n")
	lines = lines[:min(len(lines), max(0, height))]
	for i, line := range lines {
		if r := []rune(line); len(r) > width {
			lines[i] = string(r[:width])
		}
	}
	return lines
}

// sparkline draws the course of the loss: each column is the mean loss of its share of the steps.
func sparkline(steps []*coordpb.JobStep, columns int) string {
	columns = min(columns, len(steps))
	means := make([]float64, columns)
	low, high := math.Inf(1), math.Inf(-1)
	for i := range means {
		part := steps[i*len(steps)/columns : (i+1)*len(steps)/columns]
		for _, s := range part {
			means[i] += s.Loss / float64(len(part))
		}
		low, high = min(low, means[i]), max(high, means[i])
	}
	const levels = "▁▂▃▄▅▆▇█"
	marks := []rune(levels)
	line := make([]rune, columns)
	for i, v := range means {
		level := 0
		if high > low { // not where a loss is NaN
			level = int((v - low) / (high - low) * float64(len(marks)-1))
		}
		line[i] = marks[min(max(level, 0), len(marks)-1)]
	}
	return string(line)
}
