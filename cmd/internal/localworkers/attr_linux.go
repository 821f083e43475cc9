package localworkers

import "syscall"

// childAttr gives a worker its own process group, so that Ctrl-C reaches only the coordinator, and
// makes the kernel kill the worker if the coordinator dies.
func childAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
