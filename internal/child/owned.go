package child

import (
	"os/exec"
	"sync"
)

// owned has the processes whose exit status a Wait of this package collects. ReapOrphans must leave
// them alone.
var owned = struct {
	sync.Mutex
	ids map[int]bool
}{ids: map[int]bool{}}

func startOwned(command *exec.Cmd) error {
	owned.Lock()
	defer owned.Unlock()
	if err := command.Start(); err != nil {
		return err
	}
	owned.ids[command.Process.Pid] = true
	return nil
}

func waitOwned(command *exec.Cmd) error {
	err := command.Wait()
	owned.Lock()
	defer owned.Unlock()
	delete(owned.ids, command.Process.Pid)
	return err
}
