package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// process is a running program that writes a JSON log to a file.
type process struct {
	name    string
	command string // command is the command line for display.
	cmd     *exec.Cmd
	stdout  bytes.Buffer
	logPath string
	logRead int // logRead is the number of bytes of the log that newRecords has consumed.
	exited  chan struct{}
	killed  bool
}

// setsFlag reports whether an entry of the environment would change the commands that the demo
// prints, as DPT_TOKEN does if the user has exported it for a real cluster.
func setsFlag(entry string) bool {
	return strings.HasPrefix(entry, "DPT_") && !strings.HasPrefix(entry, "DPT_TLS_DIR=")
}

func startProcess(name, program string, args []string, logPath string) (*process, error) {
	if err := os.MkdirAll(filepath.Dir(logPath), 0o755); err != nil {
		return nil, err
	}
	log, err := os.Create(logPath)
	if err != nil {
		return nil, err
	}
	defer log.Close()

	command := program + " " + strings.Join(args, " ")
	p := &process{
		name:    name,
		command: strings.Replace(command, strings.Join(jobFlags, " "), "$JOB", 1),
		cmd:     exec.Command(program, slices.Concat(args, []string{"--log-format", "json"})...),
		logPath: logPath,
		exited:  make(chan struct{}),
	}
	p.cmd.Env = slices.DeleteFunc(os.Environ(), setsFlag)
	p.cmd.Stdout = &p.stdout
	p.cmd.Stderr = log
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}

	go func() {
		_ = p.cmd.Wait() // The result is in ProcessState.
		close(p.exited)
	}()
	return p, nil
}

// kill sends SIGKILL and waits for the process to exit.
func (p *process) kill() {
	p.killed = true
	_ = p.cmd.Process.Kill() // It may have exited already.
	<-p.exited
}

func (p *process) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

func (p *process) succeeded() bool { return p.hasExited() && p.cmd.ProcessState.Success() }

// failure returns an error if the process has failed without being killed.
func (p *process) failure() error {
	if p.killed || !p.hasExited() || p.succeeded() {
		return nil
	}
	return fmt.Errorf("%s ended with %v; see %s", p.command, p.cmd.ProcessState, p.logPath)
}

// logRecord holds the fields of a log line that the demo prints.
type logRecord struct {
	Message   string `json:"msg"`
	Workers   int    `json:"workers"`
	AfterStep int    `json:"after_step"`
	AllReduce string `json:"all_reduce"`
}

// newRecords returns the records that have been logged since the last call.
func (p *process) newRecords() (records []logRecord) {
	log, err := os.ReadFile(p.logPath)
	if err != nil {
		return nil
	}

	completeLines := log[:bytes.LastIndexByte(log, '\n')+1]
	for line := range bytes.Lines(completeLines[p.logRead:]) {
		var record logRecord
		if json.Unmarshal(line, &record) == nil {
			records = append(records, record)
		}
	}
	p.logRead = len(completeLines)
	return records
}
