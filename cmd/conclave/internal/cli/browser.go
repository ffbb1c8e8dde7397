package cli

import (
	"os"
	"os/exec"
	"runtime"
	"strings"
)

// OpenBrowser tries to open an address. Other users of the host can see it, as an argument.
func OpenBrowser(address string) {
	command := []string{"xdg-open"}
	switch runtime.GOOS {
	case "darwin":
		command = []string{"open"}
	case "windows":
		command = []string{"rundll32", "url.dll,FileProtocolHandler"}
	}
	if own := strings.Fields(os.Getenv("BROWSER")); len(own) > 0 {
		command = own
	}
	browser := exec.Command(command[0], append(command[1:], address)...)
	if browser.Start() == nil {
		go func() { _ = browser.Wait() }()
	}
}
