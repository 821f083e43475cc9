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
	"github.com/dptune/dpt/coordinator/jobview"
	"github.com/dptune/dpt/coordinator/rundir"
	"github.com/dptune/dpt/internal/format"
)

// action is the side effect of a key press.
type action struct {
	kind actionKind
	job  *coordpb.Job
}

type actionKind int

const (
	actionNone actionKind = iota
	actionQuit
	actionCancel
	actionRefresh
)

// topScreen holds the displayed data and the user's selection.
type topScreen struct {
	view
	selectedID string
	openedID   string
	confirming *coordpb.Job // confirming is the job whose cancellation awaits confirmation.
	message    string
}

// show applies a refresh. During an outage, the previous data stays on screen.
func (s *topScreen) show(v view) {
	if v.outage != "" {
		s.outage = v.outage
		return
	}
	s.view = v
}

// press handles a key, given by its bubbletea name.
func (s *topScreen) press(k string) action {
	s.message = ""
	if k == "ctrl+c" {
		return action{kind: actionQuit}
	}
	if job := s.confirming; job != nil {
		if s.confirming = nil; k == "y" {
			s.message = "cancelling " + job.Name
			return action{actionCancel, job}
		}
		return action{}
	}
	jobs := s.inOrder()
	at := s.selectedIndex(jobs)
	switch k {
	case "q":
		return action{kind: actionQuit}
	case "up", "k", "down", "j":
		if k == "up" || k == "k" {
			at--
		} else {
			at++
		}
		if at >= 0 && at < len(jobs) {
			s.selectedID = jobs[at].Id
		}
	case "enter":
		if at < len(jobs) {
			s.selectedID, s.openedID = jobs[at].Id, jobs[at].Id
			return action{kind: actionRefresh}
		}
	case "esc", "backspace":
		s.openedID = ""
		return action{kind: actionRefresh}
	case "c":
		if at >= len(jobs) {
			break
		}
		if j := jobs[at]; j.Status == string(fsm.Running) || j.Status == string(fsm.Waiting) {
			s.confirming = j
		} else {
			s.message = fmt.Sprintf("%s is already %s", j.Name, j.Status)
		}
	}
	return action{}
}

func (s *topScreen) inOrder() []*coordpb.Job {
	queue, completed := jobview.InOrder(s.list.GetJobs())
	return append(queue, completed...)
}

func (s *topScreen) selectedIndex(jobs []*coordpb.Job) int {
	return max(0, slices.IndexFunc(jobs, func(j *coordpb.Job) bool { return j.Id == s.selectedID }))
}

// lines renders the screen at the given size.
func (s *topScreen) lines(width, height int) []string {
	var b strings.Builder
	if s.outage != "" {
		fmt.Fprintf(&b, "%s\n\n", s.outage)
	}
	if s.list == nil {
		return clip(b.String(), width, height)
	}
	shown := s.running()
	if s.opened != nil {
		shown = s.opened
	}
	s.writeProgress(&b, shown, width)
	if s.opened != nil {
		all := rundir.Status{Cluster: s.list.Cluster}
		_ = writeJob(&b, s.opened, &all)
	} else {
		fmt.Fprintf(&b, "%s\n\n", jobview.Cluster(s.list.Cluster))
		if workers := s.list.Cluster.GetWorkers(); len(workers) > 0 {
			_ = writeWorkers(&b, workers)
			b.WriteString("\n")
		}
		s.writeQueue(&b, height-2-strings.Count(b.String(), "\n")) // Reserve the header and footer.
	}
	lines := clip(b.String(), width, height-1)
	for len(lines) < height-1 {
		lines = append(lines, "")
	}
	return append(lines, clip(s.footer(), width, 1)...)
}

// footer returns a confirmation prompt, a status message or the key bindings.
func (s *topScreen) footer() string {
	switch {
	case s.confirming != nil:
		return fmt.Sprintf("Cancel %s? Its output files are kept. [y/N]", s.confirming.Name)
	case s.message != "":
		return s.message
	case s.openedID != "":
		return "Esc: back   c: cancel   q: quit"
	}
	return "up, down: choose   Enter: open   c: cancel   q: quit"
}

// writeProgress renders a job's progress and loss curve.
func (s *topScreen) writeProgress(b *strings.Builder, j *coordpb.Job, width int) {
	if j == nil {
		b.WriteString("no job is running\n")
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

// writeQueue renders up to rows jobs, scrolled to keep the selection visible.
func (s *topScreen) writeQueue(b *strings.Builder, rows int) {
	rows = max(0, rows)
	jobs := s.inOrder()
	at := s.selectedIndex(jobs)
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
	_ = t.Flush()
}

// clip sanitizes text and crops it to the screen.
func clip(text string, width, height int) []string {
	var clean strings.Builder
	_, _ = io.WriteString(cli.Printable(&clean), strings.TrimRight(text, "\n"))
	lines := strings.Split(clean.String(), "\n")
	lines = lines[:min(len(lines), max(0, height))]
	for i, line := range lines {
		if r := []rune(line); len(r) > width {
			lines[i] = string(r[:width])
		}
	}
	return lines
}

// sparkline plots the loss, averaging the steps that fall into each column.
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
		if high > low { // This is false if a loss is NaN.
			level = int((v - low) / (high - low) * float64(len(marks)-1))
		}
		line[i] = marks[min(max(level, 0), len(marks)-1)]
	}
	return string(line)
}
