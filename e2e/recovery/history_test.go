//go:build accept && linux

package recovery

import (
	"strings"
	"testing"
)

// Nodes that were given up for lost come back, with all their data and with a majority of what they
// know. They elect a leader among themselves, and the holders' shares are right for it.
func TestOldMembersStayShut(t *testing.T) {
	t.Parallel()
	w := begin(t, procedure{})
	w.run("conclave operator transfer n1")
	old := w.Nodes[1:]
	for _, n := range old {
		n.Kill()
	}
	eventually(t, func() error {
		_, err := w.try(`cat "$DIR"/shares/share-[135] | conclave operator recover --data-dir "$DIR/n1" --yes`)
		return err
	})
	for _, n := range old {
		n.Start()
	}
	unseal := `cat "$DIR"/shares/share-[135] | CONCLAVE_ADDR=$NET.2 conclave operator unseal`
	eventually(t, func() error {
		_, err := w.try(unseal)
		if err == nil {
			t.Fatal("the old members are open beside the node that has gone on without them")
		}
		if !strings.Contains(err.Error(), "n1 was recovered without this node") {
			return err
		}
		return nil
	})
}
