package volume

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

const statusFile = reserved + "status"

// Status is what the agent tells readiness checks, and its own next process.
type Status struct {
	Ready    bool     `json:"ready"`
	Problems []string `json:"problems,omitempty"`
	// Unannounced says that the program may not have been told about the current files.
	Unannounced bool `json:"unannounced,omitempty"`
}

// SetStatus replaces the status.
func (v *Volume) SetStatus(s Status) error {
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return v.replace(statusFile, string(text)+"\n")
}

// LastStatus returns the status that was written last, even if its process has exited.
func LastStatus(dir string) (s Status, err error) {
	text, err := os.ReadFile(filepath.Join(dir, statusFile))
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	return s, err
}

// CurrentStatus returns the status of the process that has locked the directory.
func CurrentStatus(dir string) (Status, error) {
	lock, err := tryLock(dir, false)
	switch {
	case err == nil, errors.Is(err, fs.ErrNotExist):
		release(lock)
		return Status{Problems: []string{"no agent is running for " + dir}}, nil
	case !errors.Is(err, ErrLocked):
		return Status{}, err
	}
	s, err := LastStatus(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return Status{Problems: []string{"the agent is starting"}}, nil
	}
	return s, err
}

// ErrLocked means that another process uses the directory.
var ErrLocked = errors.New("the directory is locked")

// Lock keeps other processes out of a directory until the file is closed or this process exits.
func Lock(dir string) (*os.File, error) { return tryLock(dir, true) }

// acquire is Lock that outwaits a readiness check, which has the lock for a moment.
func acquire(dir string) (*os.File, error) {
	for giveUp := time.Now().Add(3 * time.Second); ; <-time.After(20 * time.Millisecond) {
		lock, err := Lock(dir)
		if !errors.Is(err, ErrLocked) {
			return lock, err
		}
		if time.Now().After(giveUp) {
			return nil, fmt.Errorf("another agent is using %s: give each agent its own directory", dir)
		}
	}
}
