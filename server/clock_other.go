//go:build !linux

package server

func clockIsSynchronized() bool { return true }
