//go:build accept && linux

package recovery

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
)

// A follower accepted a started copy of another follower, and then rejected the real node. The two
// elected nobody when the leader stopped, and the alarms blamed a firewall.
func TestCopyOfARunningNode(t *testing.T) {
	t.Parallel()
	w := begin(t, procedure{})
	w.onboard()
	original, address := w.Nodes[2], testnet.Reserve()+".4"
	original.Stop()
	w.run(fmt.Sprintf(`cp -a "$DIR/n3" "$DIR/copy"; sed -e 's/%s/%s/' -e "s|$DIR/n3|$DIR/copy|" "$DIR/n3.hcl" > "$DIR/copy.hcl"`, original.Address, address))
	original.Start()
	w.AwaitReady()
	w.run(`conclave operator transfer n1`)
	w.run(`conclave server --config "$DIR/copy.hcl" 2> "$DIR/copy.log" &`)

	alarm := []string{fmt.Sprintf("n3 is running twice ... uses the process at %s and rejects the one at %s:", original.Peer(), address)}
	w.jobs = nil
	w.follow([]step{
		{script: "conclave operator status", shows: alarm},
		{script: `conclave operator status --data-dir "$DIR/copy"`, shows: append([]string{"State sealed"}, alarm...)},
	}, false)

	w.fails(`cat "$DIR"/shares/share-[135] | conclave operator recover --data-dir "$DIR/copy" --yes`, "this process is a copy of n3")

	w.Nodes[0].Stop()
	for _, n := range w.Nodes[1:] {
		eventually(t, func() error {
			_, err := w.try("printf new | CONCLAVE_ADDR=" + n.API() + " conclave kv put secret/app/after password=-")
			return err
		})
	}
	if members := w.run("conclave operator members"); !strings.Contains(members, original.Peer()) {
		t.Errorf("the copy has taken the place of n3:\n%s", members)
	}
}
