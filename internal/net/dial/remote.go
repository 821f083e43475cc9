package dial

import (
	"context"
	"net"
)

// RemoteAddr returns the HOST:PORT at which other machines can dial a listener on addr. It replaces
// only a host that stands for all interfaces.
func RemoteAddr(ctx context.Context, addr string) string {
	host, port, _ := net.SplitHostPort(addr)
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = ownIP(ctx)
	}
	return net.JoinHostPort(host, port)
}

// ownIP returns this machine's address on its default route or else on any network.
func ownIP(ctx context.Context) string {
	if ip, err := (Dialer{}).LocalIP(ctx, "192.0.2.1:9"); err == nil { // No packet is sent.
		return ip
	}
	addrs, _ := net.InterfaceAddrs()
	for _, a := range addrs {
		if network, ok := a.(*net.IPNet); ok && network.IP.IsGlobalUnicast() {
			return network.IP.String()
		}
	}
	return "127.0.0.1"
}
