//go:build !linux

package volume

import "errors"

// Narrow needs Linux.
func Narrow(a Access, _ string) (Access, error) { return a, errors.ErrUnsupported }
