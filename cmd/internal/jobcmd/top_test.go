package jobcmd

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/rundir"
)

func TestTopFitsTheScreen(t *testing.T) {
	v := topScreen{}
	v.list = &coordpb.JobList{Workers: 1, Cluster: &coordpb.Cluster{
		Waiting: "waiting for 1 worker; start one with dpt-worker --coord h1:7070",
		Workers: []*coordpb.Worker{{
			Id: "gpu-1", Host: "h2", State: "suspended", Speed: 12.5, LagSeconds: 2, Memory: 3e9, Engine: "cuda/bf16",
		}},
	}}
	for i := range 50 {
		name := fmt.Sprint("over-", i)
		v.list.Jobs = append(v.list.Jobs, &coordpb.Job{Id: name, Name: name, Status: "finished"})
	}
	v.list.Jobs = append(v.list.Jobs, &coordpb.Job{
		Id: "1", Name: "cb-1", Status: "running", Step: 4, TotalSteps: 8, SecondsLeft: 3,
		Last: &coordpb.JobStep{Loss: 1},
	}, &coordpb.Job{Id: "2", Name: "next", Status: "queued"})
	for _, loss := range []float64{8, 4, 2, 1} {
		v.steps = append(v.steps, &coordpb.JobStep{Loss: loss})
	}
	few := v
	few.list = &coordpb.JobList{Cluster: v.list.Cluster, Jobs: v.list.Jobs[50:]}
	if lines := few.lines(20, 1); len(lines) != 1 {
		t.Errorf("%d lines, want 1", len(lines))
	}
	for _, size := range [][2]int{{20, 5}, {60, 10}, {80, 24}, {200, 60}} {
		lines := v.lines(size[0], size[1])
		if len(lines) > size[1] {
			t.Errorf("%d lines, want at most %d", len(lines), size[1])
		}
		for _, line := range lines {
			if n := utf8.RuneCountInString(line); n > size[0] {
				t.Errorf("%d columns, want at most %d: %q", n, size[0], line)
			}
		}
	}
	text := strings.Join(v.lines(80, 24), "\n")
	at := 0
	for _, part := range []string{
		"cb-1  step 4 of 8", "3.0s left", "loss 1.0000  █▄▂▁", "waiting for 1 worker;", "gpu-1", "suspended", "12.5",
		"2.0s", "3.0 GB", "\n> cb-1 ", "\n  over-49 ",
	} {
		next := strings.Index(text[at:], part)
		if next < 0 {
			t.Fatalf("%q is missing or out of order:\n%s", part, text)
		}
		at += next
	}
	v.outage = "no coordinator answers"
	if lines := v.lines(80, 24); lines[0] != v.outage {
		t.Errorf("the first line is %q, want %q", lines[0], v.outage)
	}
	if lines := (&topScreen{}).lines(80, 24); len(lines) > 1 {
		t.Errorf("before the first response: %q", lines)
	}
}

// Names and reasons come from untrusted workers.
func TestTerminalEscapesAreSanitized(t *testing.T) {
	const evil = "\x1b]0;evil\a\x1b[2J\u202e"
	j := &coordpb.Job{Id: "1", Name: evil, Status: "running", Reason: evil, Step: 1, TotalSteps: 2}
	cluster := &coordpb.Cluster{Workers: []*coordpb.Worker{{
		Id: evil, Host: evil, State: "incompatible", Reason: evil, Engine: evil,
	}}}
	s := &rundir.Status{Jobs: []*coordpb.Job{j}, Cluster: cluster, Summary: evil}
	event := &coordpb.ClusterEvent{Kind: "joined", Worker: evil, Host: evil, Reason: evil}
	screen := topScreen{view: view{list: &coordpb.JobList{Jobs: s.Jobs, Cluster: cluster}}}
	for name, write := range map[string]func(w io.Writer) error{
		"status":   func(w io.Writer) error { return writeJobs(w, s) },
		"describe": func(w io.Writer) error { return writeJob(w, j, s) },
		"logs": func(w io.Writer) error {
			p := newLogPrinter(w)
			p.print(&coordpb.JobUpdate{Job: j, Cluster: cluster, Events: []*coordpb.ClusterEvent{event}})
			return p.err
		},
		"top": func(w io.Writer) error {
			_, err := io.WriteString(w, strings.Join(screen.lines(200, 50), "\n"))
			return err
		},
	} {
		var b strings.Builder
		if err := write(&b); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(b.String(), "evil") || strings.ContainsAny(b.String(), "\x1b\a\u202e") {
			t.Errorf("dpt %s prints %q, want the name without control characters", name, b.String())
		}
	}
}

func TestTopKeys(t *testing.T) {
	s := topScreen{}
	s.show(view{list: &coordpb.JobList{Jobs: []*coordpb.Job{
		{Id: "1", Name: "old", Status: "finished"}, {Id: "2", Name: "now", Status: "running"},
		{Id: "3", Name: "next", Status: "queued"},
	}}})
	var did []string
	for k := range strings.FieldsSeq("down c n c y down down c up enter backspace k k c ctrl+c") {
		w := s.press(k)
		footer, _, _ := strings.Cut(s.footer(), "?")
		did = append(did, fmt.Sprintf("%d %s %s", w.kind, w.job.GetName(), footer))
	}
	const usual = "up, down: choose   Enter: open   c: cancel   q: quit"
	want := []string{
		"0  " + usual, "0  Cancel next", "0  " + usual, // Decline.
		"0  Cancel next", "2 next cancelling next", // Confirm.
		"0  " + usual, "0  " + usual, "0  old is already finished", // The selection stops at the last job.
		"0  " + usual, "3  Esc: back   c: cancel   q: quit", // Open the details.
		"3  " + usual, // Close them.
		"0  " + usual, "0  " + usual, "0  Cancel now", "1  Cancel now",
	}
	if !slices.Equal(did, want) {
		t.Errorf("keys do\n%q, want\n%q", did, want)
	}
}

func TestTopOpensAJob(t *testing.T) {
	s := topScreen{}
	j := &coordpb.Job{Id: "1", Name: "cb-1", Status: "running", Step: 4, TotalSteps: 8, Spec: []byte(`{"lr":0.3}`)}
	s.show(view{
		list: &coordpb.JobList{Jobs: []*coordpb.Job{j}}, opened: j, steps: []*coordpb.JobStep{{Loss: 2}, {Loss: 1}},
	})
	text := strings.Join(s.lines(80, 24), "\n")
	for _, want := range []string{"cb-1  step 4 of 8", "loss 1.0000  █▁", "Id  ", "lr  "} {
		if !strings.Contains(text, want) {
			t.Errorf("missing %q in\n%s", want, text)
		}
	}
}
