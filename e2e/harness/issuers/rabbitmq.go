//go:build linux

package issuers

import (
	"crypto/rand"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// RabbitMQ starts a server with a user who has no management tag.
func RabbitMQ(t testing.TB) *Issuer {
	program := find(t, "/usr/lib/rabbitmq/bin/rabbitmq-server", "rabbitmq-server")
	// Erlang would start a port mapper that outlives the test.
	mapper, mapperPort := newServer(t), strconv.Itoa(dbtest.FreePort(t))
	mapper.Address, mapper.command = "127.0.0.1:"+mapperPort, []string{find(t, "epmd", "erlang-base"), "-address", "127.0.0.1", "-port", mapperPort}
	mapper.Start()

	s, admin, user, password := newServer(t), rand.Text(), "shop/"+awkward, rand.Text()+awkward
	host, port, _ := net.SplitHostPort(s.Address)
	config := fmt.Sprintf("listeners.tcp = none\nmanagement.tcp.ip = %s\nmanagement.tcp.port = %s\ndefault_user = admin\ndefault_pass = %s\n", host, port, admin)
	s.env = append(s.env, "LANG=C.UTF-8", "ERL_EPMD_PORT="+mapperPort, "ERL_EPMD_ADDRESS=127.0.0.1", "RABBITMQ_DIST_PORT="+strconv.Itoa(dbtest.FreePort(t)),
		"RABBITMQ_NODENAME=test@localhost", "RABBITMQ_CONFIG_FILE="+s.write("rabbitmq.conf", config), "RABBITMQ_CONF_ENV_FILE="+s.write("env", ""),
		"RABBITMQ_ENABLED_PLUGINS_FILE="+s.write("plugins", "[rabbitmq_management].\n"), "RABBITMQ_MNESIA_BASE="+s.path("data"), "RABBITMQ_LOG_BASE="+s.Dir,
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=+S 1 -kernel inet_dist_use_interface {127,0,0,1}")
	s.command = []string{program}
	s.Start()
	path := "/api/users/" + url.PathEscape(user)
	testwait.Eventually(t, func() error {
		return s.request("PUT", path, "admin", admin, fmt.Sprintf(`{"password": %q, "tags": "orders"}`, password), nil)
	})
	return &Issuer{
		Server: s, Recipe: "rabbitmq-password", Arguments: []string{"user=" + user}, Value: password,
		Environment: []string{"RABBITMQ_URL=http://" + s.Address, "RABBITMQ_ADMIN=admin", "RABBITMQ_ADMIN_PASSWORD=" + admin},
		Login: func(value, _ string) error {
			if err := s.request("GET", "/api/overview", user, value, "", nil); !says(err, "Not management user") {
				return err
			}
			return nil
		},
		Keys: func() []string {
			var account struct{ Tags []string }
			s.must(s.request("GET", path, "admin", admin, "", &account))
			return []string{fmt.Sprint(account.Tags)}
		},
	}
}
