//go:build accept && linux

package databases

import (
	"crypto/tls"
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

func mongoDB(t *testing.T) product {
	primary := dbtest.MongoDB(t)[0]
	primary.Exec(`shop {"insert": "fruit", "documents": [{"_id": "apple"}]}`)
	for _, name := range []string{"web", "blue", "green", "timed", "judge"} {
		primary.Exec(fmt.Sprintf(`admin {"createUser": %q, "pwd": %[1]q, "roles": ["root"]}`, name))
	}
	return product{
		name: "mongodb", server: primary,
		config:   map[string]any{"plugin_name": "mongodb-database-plugin", "connection_url": "mongodb://{{username}}:{{password}}@" + primary.Address() + "/admin?tls=true"},
		creation: `{"db": "admin", "roles": [{"role": "read", "db": "shop"}]}`,
		may:      `shop {"find": "fruit"}`, mayNot: `shop {"drop": "fruit"}`, accounts: `admin {"find": "system.users", "batchSize": 1000, "projection": {"_id": 0, "user": 1}}`,
	}
}

func TestKillsWithMongoDB(t *testing.T) {
	t.Parallel()
	p := mongoDB(t)
	file := filepath.Join(p.server.Dir, "both.pem")
	pair, err := tls.LoadX509KeyPair(file, file)
	if err != nil {
		t.Fatal(err)
	}
	w := newWire(t, &wire{to: p.server.Address(), only: regexp.MustCompile(`(create|update|drop)User\x00`), decrypt: func(client, server net.Conn) (net.Conn, net.Conn) {
		return tls.Server(client, &tls.Config{Certificates: []tls.Certificate{pair}}), tls.Client(server, p.server.TLSConfig())
	}})
	p.config["connection_url"] = "mongodb://" + w.address() + "/?directConnection=true"
	keep(t, p, w).survive(slices.DeleteFunc(strikes(allChanges...), func(s strike) bool {
		return s.change == "renew" && s.onWire() // a renewal sends nothing
	}))
}

func TestLiveWithMongoDB(t *testing.T) {
	t.Parallel()
	p := mongoDB(t)
	k := harness.Start(t, harness.Options{Profile: harness.Production}).GRPC()
	k.Must(t, "write", "sys/mounts/database", map[string]string{"type": "database"})
	p.configure(t, k)
	p.live(t, k, p.name)
	p.live(t, k, p.name+"-brief")
	requestTogether(t, p)
}
