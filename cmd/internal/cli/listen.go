package cli

import (
	"errors"
	"fmt"
	"net"
	"syscall"
)

// Listen listens on the TCP address that a flag holds. Its error names the flag.
func Listen(flag, addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("--%s %s: %w; stop the program that uses it, or choose another port",
			flag, addr, syscall.EADDRINUSE)
	case err != nil:
		return nil, fmt.Errorf("--%s %s: %w; choose an address of this machine and an unprivileged port",
			flag, addr, err)
	}
	return l, nil
}
