package cli

import (
	"context"
	"net"
	"slices"
	"time"
)

const lookupTimeout = 8 * time.Second

// Loopback reports whether a HOST:PORT resolves only to loopback addresses.
func Loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || host == "" {
		return false
	}
	if ip := net.ParseIP(host); ip != nil {
		return ip.IsLoopback()
	}

	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()

	ips, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	isRemote := func(ip net.IPAddr) bool { return !ip.IP.IsLoopback() }
	return err == nil && len(ips) > 0 && !slices.ContainsFunc(ips, isRemote)
}
