package database

import (
	"cmp"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/engine/database/mongodb"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const mongoRole = `{"roles": [{"role": "readWrite", "db": "shop"}]}`

type replicaSet struct {
	*site
	members []*dbtest.Server
	clients *testca.Pair
}

func TestMongoDB(t *testing.T) {
	t.Parallel()
	clients := testca.New(t, "clients")
	members := dbtest.MongoDB(t, dbtest.ClientCA(clients.PEM()))
	members[0].Exec(`shop {"insert": "fruit", "documents": [{"_id": "apple"}]}`,
		`admin {"createRole": "killOperations", "roles": [], "privileges": [{"resource": {"cluster": true}, "actions": ["inprog", "killop"]}]}`)
	for _, tt := range []struct {
		name string
		run  func(replicaSet)
	}{
		{"accounts", replicaSet.accounts},
		{"rotations", replicaSet.rotations},
		{"connections", replicaSet.connections},
		{"repetitions", replicaSet.repetitions},
		{"operations", replicaSet.operations},
		{"lag", replicaSet.lag},
		{"failover", replicaSet.failover},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := replicaSet{newSite(t, members[0], `shop {"find": "fruit"}`, object{
				"plugin_name": "mongodb-database-plugin", "tls_ca": members[0].CA, "write_concern": `{"w": 3}`,
				"connection_url": fmt.Sprintf("mongodb://{{username}}:{{password}}@%s,%s/shop?replicaSet=rs&authSource=admin", members[0].Address(), members[1].Address()),
			}), members, clients}
			s.createUser("admin", s.admin, `"userAdminAnyDatabase", "killOperations"`)
			s.healthy()
			s.role(mongoRole, object{"connection_details": true})
			tt.run(s)
		})
	}
}

func (s replicaSet) createUser(database, name, roles string) {
	s.exec(fmt.Sprintf(`%s {"createUser": %q, "pwd": %q, "roles": [%s], "writeConcern": {"w": 3}}`, database, name, firstPassword, roles))
}

func (s replicaSet) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
}

// application connects with the database_url of a new account.
func (s replicaSet) application() (*mongo.Collection, *engine.Lease) {
	out, lease, err := s.m.Lease(engine.Read, "creds/app", none)
	s.must(err)
	client, err := mongo.Connect(options.Client().ApplyURI(out.(*conclavev1.DatabaseCredentials).DatabaseUrl).SetTLSConfig(s.server.TLSConfig()))
	s.must(err)
	s.Cleanup(func() { _ = client.Disconnect(s.Context()) })
	return client.Database("shop").Collection("fruit"), lease
}

func (s replicaSet) accounts() {
	u := s.user()
	s.revoke(u, "")
	s.revoke(u, "")

	s.role(`{"db": "shop", "roles": [{"role": "read"}]}`, nil)
	fruit, lease := s.application()
	s.must(fruit.FindOne(s.Context(), bson.M{}).Err())
	s.role(`{"roles": [{"role": "typo"}]}`, object{"revocation_statements": `{"db": "other"}`})
	s.must(s.m.End(lease))
	s.contains(fmt.Sprint(fruit.FindOne(s.Context(), bson.M{}).Err()), "Unauthorized")
	_, _, err := s.m.Lease(engine.Read, "creds/app", none)
	s.rejected(err, "role that does not exist")

	s.createUser("other", "v-forgotten", "")
	s.contains(fmt.Sprint(s.health().UnknownAccounts), "[v-forgotten]")
}

func (s replicaSet) rotations() {
	s.createUser("other", "web", "")
	s.rejected(s.try("static-roles/wrong", staticFields("web")), "database that connection_url names")
	s.createUser("other", "app", "")
	s.createUser("shop", "app", `"read"`)
	session, err := s.server.Login("shop/app", firstPassword)
	s.must(err)
	s.rotates("static-roles/app", staticFields("app"), "")
	s.rotated("shop/app")
	_, err = s.server.Login("other/app", firstPassword)
	s.must(err)
	_, err = session.Query(s.probe) // the reason for KeepsSessions
	s.must(err)
	s.rotateRoot()
	s.revoke(s.user(), "")
}

func (s replicaSet) connections() {
	for want, change := range map[string]object{
		"rejected the username or password": {"password": "wrong"},
		"not trusted":                       {"tls_ca": s.clients.PEM()},
		"does not match":                    {"tls_server_name": "other.example"},
		"TLS":                               {"tls_ca": ""},
		"replicaSet":                        {"connection_url": "mongodb://" + s.server.Address() + "/?replicaSet=typo"},
	} {
		s.contains(fmt.Sprint(s.try("config/other", with(s.config, change))), want)
	}
	s.exec(`admin {"revokeRolesFromUser": "$ADMIN", "roles": ["killOperations"]}`)
	s.lacks("killop")
	s.revoke(s.user(), "running operations may continue")

	pair := s.clients.Issue(x509.Certificate{Subject: pkix.Name{CommonName: "conclave", Organization: []string{"clients"}}})
	s.exec(`$external {"createUser": "CN=conclave,O=clients", "roles": [{"role": "root", "db": "admin"}]}`)
	s.config = with(s.config, object{"username": "", "password": "", "tls_certificate_key": pair.PEM() + pair.KeyPEM()})
	s.healthy()
	s.revoke(s.user(), "")
}

func (s replicaSet) repetitions() {
	config := decode(s.T, s.m, "config/db", s.config).(*conclavev1.DatabaseConfig)
	settings, err := settingsOf(config, &peerv1.DatabaseLogin{Username: s.admin, Password: firstPassword}, engine.Options{})
	s.must(err)
	server, err := mongodb.Driver().Open(s.Context(), settings)
	s.must(err)
	defer server.Close()
	ctx, role, random := s.Context(), &driver.Statements{Creation: []string{mongoRole}}, rand.New(rand.NewPCG(1, 1))
	for range 5 {
		a := &driver.Account{Name: "$" + strings.Map(func(r rune) rune { return min(max(r, ' '), '~') }, dbtest.Text(random, 60)), Password: s.server.Password}
		s.must(cmp.Or(server.Create(ctx, a, role), server.Create(ctx, a, role)))
		s.rejected(server.Create(ctx, &driver.Account{Name: a.Name, Password: "other"}, role), "already exists")
		s.must(server.Remove(ctx, a.Name, role))
	}
	s.must(claim(ctx, server, "db", engine.Fence{Promoted: 2}))
	if err := claim(ctx, server, "db", engine.Fence{Promoted: 1}); err != errReplaced {
		s.Errorf("a replaced cluster gets %v", err)
	}
}

// Dropping a user does not interrupt its operations.
func (s replicaSet) operations() {
	u, ended := s.user(), make(chan error, len(s.members))
	for _, member := range s.members {
		session := s.login(member, u)
		go func() {
			_, err := session.Query(`shop {"find": "fruit", "filter": {"$where": "sleep(600000)"}}`)
			ended <- err
		}()
		testwait.Eventually(s, func() error {
			rows, err := member.Query(member.User, member.Password, `admin {"aggregate": 1, "cursor": {}, "pipeline": [{"$currentOp": {"allUsers": true}}, {"$match": {"command.find": "fruit"}}]}`)
			if len(rows) == 0 {
				return cmp.Or(err, errors.New("the query has not started"))
			}
			return nil
		})
	}
	s.revoke(u, "")
	for range s.members {
		s.contains(fmt.Sprint(<-ended), "Interrupted")
	}

	fruit, lease := s.application()
	changes, err := fruit.Watch(s.Context(), mongo.Pipeline{})
	s.must(err)
	session, err := fruit.Database().Client().StartSession()
	s.must(err)
	s.must(session.StartTransaction())
	_, err = fruit.InsertOne(mongo.NewSessionContext(s.Context(), session), bson.M{"_id": "pear"})
	s.must(cmp.Or(err, s.m.End(lease)))
	s.contains(fmt.Sprint(session.CommitTransaction(s.Context())), "Unauthorized")
	s.exec(`shop {"insert": "fruit", "documents": [{"_id": "plum"}]}`)
	if changes.Next(s.Context()) {
		s.Error("the change stream of a revoked account continues")
	}
}

func (s replicaSet) lag() {
	u := s.user()
	s.put("config/db", object{"write_concern": ""})
	s.exec(`admin {"revokeRolesFromUser": "$ADMIN", "roles": ["killOperations"]}`) // its warning must not hide the lag
	late := s.login(s.members[2], u)
	const pause, resume = `admin {"fsync": 1, "lock": true}`, `admin {"fsyncUnlock": 1}`
	s.members[1].Exec(pause)
	s.members[2].Exec(pause)
	for range 2 { // the second attempt finds no user on the primary
		s.contains(fmt.Sprint(s.m.End(u.lease)), "too few members")
	}
	s.members[1].Exec(resume)
	s.rejected(s.m.End(u.lease), s.members[2].Address()+" still has the account")
	s.put("config/db", object{"write_concern": `{"w": 3, "wtimeout": 1000}`})
	_, _, err := s.m.Lease(engine.Read, "creds/app", none)
	s.contains(fmt.Sprint(err), "too few members")
	s.members[2].Exec(resume)
	s.put("config/db", object{"write_concern": ""})
	s.revoke(u, "running operations")
	s.lockedOutOf(s.members[2], u, late)
}

func (s replicaSet) failover() {
	before, after, crashed := s.user(), s.user(), s.user()
	s.put("config/db", object{"write_concern": `{"w": 1}`})
	sessions := map[*user][]*dbtest.Session{}
	for _, u := range []*user{before, after, crashed} {
		for _, member := range s.members {
			sessions[u] = append(sessions[u], s.login(member, u))
		}
	}
	lockedOut := func(u *user, members ...int) {
		s.Helper()
		for _, i := range members {
			s.lockedOutOf(s.members[i], u, sessions[u][i])
			_, err := sessions[u][i].Query(`shop {"insert": "fruit", "documents": [{}]}`)
			s.contains(fmt.Sprint(err), "Unauthorized")
		}
	}
	s.revoke(before, "")
	s.members[2].StepUp() // the URL does not list it
	lockedOut(before, 0, 1, 2)
	testwait.Eventually(s, func() error { return s.m.End(after.lease) })
	lockedOut(after, 0, 1, 2)

	s.members[2].Kill()
	s.members[1].StepUp()
	testwait.Eventually(s, func() error { return s.m.End(crashed.lease) })
	lockedOut(crashed, 0, 1)
	s.revoke(crashed, s.members[2].Address())
	s.members[2].Start()
	s.members[2].StepUp()
	s.lockedOutOf(s.members[2], crashed, sessions[crashed][2])
}
