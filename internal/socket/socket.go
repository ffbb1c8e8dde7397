// Package socket listens on and connects to unix sockets wherever they lie. Their addresses have
// room for 107 bytes, so a folder with a longer name goes by its descriptor.
package socket

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const longest = 100 // on macOS it is 103

// Listen opens a socket. The file stays when the listener is closed.
func Listen(path string) (l net.Listener, err error) {
	err = at(path, func(name string) error {
		u, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: name})
		if err == nil {
			u.SetUnlinkOnClose(false)
			l = u
		}
		return err
	})
	return l, err
}

// Client makes gRPC calls through a socket, which need not be there yet.
func Client(path string) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///socket", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return Dial(ctx, path) }))
}

// Dial connects to a socket.
func Dial(ctx context.Context, path string) (c net.Conn, err error) {
	err = at(path, func(name string) error {
		c, err = new(net.Dialer).DialContext(ctx, "unix", name)
		return err
	})
	return c, err
}

// at calls use with a name of the file that is short enough.
func at(path string, use func(name string) error) error {
	if len(path) <= longest {
		return use(path)
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	return use(fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(path)))
}
