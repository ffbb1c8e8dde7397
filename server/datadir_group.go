package server

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// isFSGroupMode reports whether a directory has the mode that Kubernetes gives all directories of a
// volume with an fsGroup. Some storage drivers do that at every mount.
func isFSGroupMode(mode fs.FileMode) bool {
	return mode&fs.ModeSetgid != 0 && mode.Perm() == 0o770
}

// isOfFSGroup reports whether Kubernetes has given a directory to this process's fsGroup, which is
// one of its supplementary groups. A volume that is restored into another OpenShift namespace keeps
// its former owner.
func isOfFSGroup(info fs.FileInfo) bool {
	groups, _ := os.Getgroups() // none after an error
	return isFSGroupMode(info.Mode()) && slices.Contains(groups, int(info.Sys().(*syscall.Stat_t).Gid))
}

// removeGroupAccess makes the data directory private again.
func removeGroupAccess(dir string) error {
	// The directory comes first, so that nothing in it changes meanwhile. It keeps the setgid bit,
	// and regains its mode after a failure, so that the next start checks the rest.
	if err := os.Chmod(dir, fs.ModeSetgid|0o700); err != nil {
		return fmt.Errorf("cannot make %s private: %w", dir, err)
	}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		switch {
		case err != nil:
			return err
		case !isOwn(info):
			return fmt.Errorf("%s is not owned by the user that runs this server, and the data directory was writable by its group", path)
		case d.Type() == fs.ModeSymlink:
			return nil
		}
		return os.Chmod(path, info.Mode().Perm()&0o700)
	})
	if err != nil {
		_ = os.Chmod(dir, fs.ModeSetgid|0o770)
	}
	return err
}

func isOwn(info fs.FileInfo) bool { return info.Sys().(*syscall.Stat_t).Uid == uint32(os.Geteuid()) }
