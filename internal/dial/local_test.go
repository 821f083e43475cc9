package dial

import (
	"net"
	"testing"
)

func TestLocalAddr(t *testing.T) {
	for addr, want := range map[string]string{
		"0.0.0.0:7": "127.0.0.1:7", "[::]:7": "127.0.0.1:7", "10.0.0.1:7": "10.0.0.1:7", "[::1]:7": "[::1]:7",
	} {
		tcp, err := net.ResolveTCPAddr("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		if got := LocalAddr(tcp); got != want {
			t.Errorf("LocalAddr(%s) = %s, want %s", addr, got, want)
		}
	}
}
