//go:build !unix

package client

import "os"

func isOwn(os.FileInfo) bool { return true }
