package volume

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/conclave-secrets/conclave/internal/tree"
)

// Narrow returns an access in the form of AccessOf, without the users who cannot enter a directory.
func Narrow(a Access, directory string) (Access, error) {
	all, err := lookUp([]Access{a})
	if err != nil {
		return a, err
	}
	if directory, err = filepath.EvalSymlinks(directory); err != nil {
		return a, err
	}
	d, err := tree.Open(directory)
	if err != nil {
		return a, err
	}
	defer d.Close()
	id := all[a]
	if id.user < 0 {
		id.user = os.Geteuid()
	}
	if id.group < 0 {
		id.group = os.Getegid()
	}
	own := tree.Access{UID: uint32(id.user), GID: uint32(id.group), Mode: a.Mode}
	n := d.Narrow(own)
	if os.Geteuid() != 0 && (n.UID != own.UID || n.GID != own.GID) {
		n = tree.Access{UID: own.UID, GID: own.GID, Mode: a.Mode & 0o700}
	}
	return Access{fmt.Sprint(n.UID), fmt.Sprint(n.GID), n.Mode}, nil
}
