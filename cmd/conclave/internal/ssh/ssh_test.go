package ssh

import (
	"fmt"
	"strings"
	"testing"
)

func TestMisplacedFlagIsNamed(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"host --principal ada": "put --principal before", "host -p 22 --ttl=5m": "put --ttl before", "host --other role --": "<nil>",
	} {
		if got := fmt.Sprint(misplacedFlag(Command(), strings.Fields(args))); !strings.Contains(got, want) {
			t.Errorf("%s: got %s", args, got)
		}
	}
}
