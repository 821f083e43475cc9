package process

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// This file makes the file operations of an unmodified program fail. The program runs under a
// seccomp filter that lets the test answer each of these system calls; see seccomp_unotify(2).

// fileCall describes a system call whose first argument is a file descriptor.
type fileCall struct {
	name    string
	hasPath bool // The second argument is a path relative to the descriptor.
	writes  bool // The call changes what a later process finds.
}

var fileCalls = map[int32]fileCall{
	unix.SYS_OPENAT: {"open", true, false}, unix.SYS_NEWFSTATAT: {"stat", true, false},
	unix.SYS_MKDIRAT: {"mkdir", true, true}, unix.SYS_UNLINKAT: {"unlink", true, true},
	unix.SYS_RENAMEAT: {"rename", true, true}, unix.SYS_READLINKAT: {"readlink", true, false},
	unix.SYS_LINKAT: {"link", true, true},
	unix.SYS_FSTAT:  {"fstat", false, false}, unix.SYS_GETDENTS64: {"readdir", false, false},
	unix.SYS_READ: {"read", false, false}, unix.SYS_PREAD64: {"pread", false, false},
	unix.SYS_WRITE: {"write", false, true}, unix.SYS_PWRITE64: {"pwrite", false, true},
	unix.SYS_FSYNC: {"fsync", false, false}, unix.SYS_FDATASYNC: {"fdatasync", false, false},
	unix.SYS_FTRUNCATE: {"truncate", false, true}, unix.SYS_FLOCK: {"flock", false, false},
}

// buildLauncher adds the program that installs the filter to the built ones. The tests' home lacks
// Git's configuration, without which Git refuses a checkout that another user owns.
var buildLauncher = sync.OnceValues(func() ([]byte, error) {
	return exec.Command("go", "build", "-buildvcs=false", "-o", programs, "./launcher").CombinedOutput()
})

// filtered returns a command that runs a built program under the filter.
func filtered(t *testing.T, program string, args []string) *exec.Cmd {
	out, err := buildLauncher()
	require.NoError(t, err, string(out))

	var calls []string
	for number := range fileCalls {
		calls = append(calls, fmt.Sprint(number))
	}
	args = append([]string{strings.Join(calls, ","), filepath.Join(programs, program)}, args...)
	return exec.Command(filepath.Join(programs, "launcher"), args...)
}

// operation identifies a file operation across runs, in which goroutines interleave differently.
type operation struct {
	call, path string
	repeat     int // repeat counts the earlier operations with the same call and path.
}

func (o operation) String() string { return fmt.Sprintf("%s %s #%d", o.call, o.path, o.repeat+1) }

// injector fails operations on the files below a directory.
type injector struct {
	root   string
	target operation
	err    syscall.Errno
	// persistent makes all operations after target fail too.
	persistent bool

	// The remaining fields are valid after done is closed.
	done     chan struct{}
	fired    bool
	seen     []operation
	counts   map[operation]int
	mutation map[operation]bool // mutation holds the operations that changed a file.
}

// start runs a built program in the root directory.
func (in *injector) start(t *testing.T, program string, args ...string) *process {
	sockets, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	require.NoError(t, err)
	defer unix.Close(sockets[0])
	childEnd := os.NewFile(uintptr(sockets[1]), "socket")

	cmd := filtered(t, program, args)
	cmd.Dir = in.root
	cmd.ExtraFiles = []*os.File{childEnd}
	cmd.Env = append(os.Environ(), "DPT_TLS_DIR=", "TMPDIR="+t.TempDir(),
		"XDG_CONFIG_HOME="+filepath.Join(in.root, "home"))
	p := startWith(t, cmd, (*exec.Cmd).Start)
	childEnd.Close()

	control := make([]byte, unix.CmsgSpace(4))
	n := 0
	err = unix.EINTR
	for err == unix.EINTR {
		_, n, _, _, err = unix.Recvmsg(sockets[0], make([]byte, 1), control, unix.MSG_CMSG_CLOEXEC)
	}
	require.NoError(t, err)
	messages, err := unix.ParseSocketControlMessage(control[:n])
	require.NoError(t, err)
	require.Len(t, messages, 1, "the launcher failed: %s", &p.stderr)
	fds, err := unix.ParseUnixRights(&messages[0])
	require.NoError(t, err)

	in.done = make(chan struct{})
	in.counts = map[operation]int{}
	in.mutation = map[operation]bool{}
	go in.serve(fds[0])
	return p
}

// notification and response are struct seccomp_notif and struct seccomp_notif_resp.
type (
	notification struct {
		id         uint64
		pid, flags uint32
		number     int32
		arch       uint32
		address    uint64
		args       [6]uint64
	}
	response struct {
		id    uint64
		value int64
		errno int32
		flags uint32
	}
)

// serve answers system calls until the program has exited.
func (in *injector) serve(listener int) {
	defer close(in.done)
	defer unix.Close(listener)
	// This flag of Linux 6.6 only makes the round trips faster.
	_ = unix.IoctlSetInt(listener, unix.SECCOMP_IOCTL_NOTIF_SET_FLAGS, unix.SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP)
	ioctl := func(request uintptr, arg unsafe.Pointer) bool {
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), request, uintptr(arg))
		return errno == 0
	}

	for {
		poll := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		_, _ = unix.Poll(poll, -1) // After a signal, no event is set.
		if poll[0].Revents&unix.POLLHUP != 0 {
			return
		}
		var n notification
		if poll[0].Revents&unix.POLLIN == 0 || !ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n)) {
			continue
		}

		kind, matches := in.describe(&n)
		op := operation{kind.call, kind.path, in.counts[kind]}
		fails := matches && (op == in.target || in.fired && in.persistent)
		r := response{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		if fails {
			r = response{id: n.id, errno: -int32(in.err)}
		}
		if !ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&r)) || !matches {
			continue // A call that a signal has interrupted is made again.
		}

		in.counts[kind]++
		in.seen = append(in.seen, op)
		in.fired = in.fired || fails
		creates := n.number == unix.SYS_OPENAT && n.args[2]&unix.O_CREAT != 0
		if !fails && (creates || fileCalls[n.number].writes) {
			in.mutation[op] = true
		}
	}
}

// randomPart matches what differs between runs in the names of temporary files and snapshots.
var randomPart = regexp.MustCompile(`[0-9-]{8,}`)

// describe returns a system call's operation, and whether that concerns a file below the root.
func (in *injector) describe(n *notification) (op operation, matches bool) {
	call := fileCalls[n.number]
	link := fmt.Sprintf("/proc/%d/fd/%d", n.pid, int32(n.args[0]))
	path := in.root
	if int32(n.args[0]) != unix.AT_FDCWD {
		path, _ = os.Readlink(link)
	}

	if call.hasPath {
		buffer := make([]byte, unix.PathMax)
		local := []unix.Iovec{{Base: &buffer[0], Len: unix.PathMax}}
		remote := []unix.RemoteIovec{{Base: uintptr(n.args[1]), Len: unix.PathMax}}
		_, _ = unix.ProcessVMReadv(int(n.pid), local, remote, 0) // The read may end at a page boundary.
		name, _, _ := bytes.Cut(buffer, []byte{0})
		if filepath.IsAbs(string(name)) {
			path = ""
		}
		path = filepath.Join(path, string(name))
	}

	relative, matches := strings.CutPrefix(path+"/", in.root+"/")
	return operation{call: call.name, path: randomPart.ReplaceAllString(filepath.Clean(relative), "*")}, matches
}

// changes identifies the state in which the program has left the directory.
func (in *injector) changes() string {
	var list []string
	for op := range in.mutation {
		list = append(list, op.String())
	}
	slices.Sort(list)
	return strings.Join(list, "\n")
}
