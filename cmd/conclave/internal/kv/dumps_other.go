//go:build !linux

package kv

func forbidDumps() error { return nil }
