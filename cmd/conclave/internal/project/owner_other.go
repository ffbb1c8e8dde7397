//go:build !unix

package project

import (
	"os"
)

func isOwn(os.FileInfo) bool { return true }
