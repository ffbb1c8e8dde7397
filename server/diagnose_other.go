//go:build !linux

package server

import "net"

func peerPID(*net.UnixConn) int { return 0 }

func clockIsSynchronized() bool { return true }
