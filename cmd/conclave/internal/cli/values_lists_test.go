package cli

import (
	"encoding/json"
	"testing"

	"github.com/spf13/cobra"
)

// Vault's tutorials give a key once for each item, which was refused.
func TestAKeyThatIsGivenAgainMakesAList(t *testing.T) {
	t.Parallel()
	got, err := ReadInput(new(cobra.Command), []string{"metadata=a=1,2", "name=x", "metadata=b=3", "metadata=c=4"})
	if err != nil {
		t.Fatal(err)
	}
	if text, err := json.Marshal(got); err != nil || string(text) != `{"metadata":["a=1,2","b=3","c=4"],"name":"x"}` {
		t.Errorf("got %s, %v", text, err)
	}
}
