//go:build !linux

package localworkers

import "syscall"

// childAttr returns nil. Workers share the coordinator's process group and may outlive it.
func childAttr() *syscall.SysProcAttr { return nil }
