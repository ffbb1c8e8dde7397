//go:build linux

package wan

import (
	"errors"
	"net"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"
)

// openTUN creates a device in the namespace of the calling thread. Each read of the file returns an
// IP packet that was routed to the device.
func openTUN(name string) (*os.File, error) {
	const path = "/dev/net/tun"
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(os.NewSyscallError("TUNSETIFF", err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), path), nil // only now can the file be polled
}

// bringUp gives a device in the namespace of the calling thread an address, and starts it.
func bringUp(name string, address netip.Prefix) error {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return err
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socket", err)
	}
	defer unix.Close(fd)
	ioctl := func(op uint) error { return os.NewSyscallError("ioctl "+name, unix.IoctlIfreq(fd, op, request)) }
	err = errors.Join(
		request.SetInet4Addr(address.Addr().AsSlice()), ioctl(unix.SIOCSIFADDR),
		request.SetInet4Addr(net.CIDRMask(address.Bits(), 32)), ioctl(unix.SIOCSIFNETMASK),
		ioctl(unix.SIOCGIFFLAGS),
	)
	request.SetUint16(request.Uint16() | unix.IFF_UP)
	return errors.Join(err, ioctl(unix.SIOCSIFFLAGS))
}
