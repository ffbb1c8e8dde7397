//go:build !linux

package store

import "os"

// dataFile is an ordinary file where there is no fdatasync.
type dataFile struct{ *os.File }
