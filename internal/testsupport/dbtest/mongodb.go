package dbtest

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	mongooptions "go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// MongoDB starts the replica set "rs" with three members that require TLS. The first is the primary
// until StepUp elects another. A user outside of the database admin logs in as DATABASE/NAME. A
// statement is a database and a command in JSON; its rows are the first field of each document.
func MongoDB(t testing.TB, opts ...Option) (members []*Server) {
	t.Helper()
	testsize.FullOnly(t, "it needs MongoDB")
	program := CondaProgram(t, "mongodb", "mongodb", "mongod")
	files, o := newServer(t, append(opts, TLS))
	files.write("members.key", rand.Text())
	files.run("sh", "-c", "cat server.pem server.key >both.pem && cat ca.pem >>clients.pem")
	var hosts []string
	for i := range 3 {
		s, _ := newServer(t, nil)
		s.program, s.hello, s.login, s.end, s.CA, s.User = program, `admin {"ping": 1}`, s.loginMongoDB, os.Kill, files.CA, ""
		s.run("cp", files.path("both.pem"), ".")
		s.args = append([]string{
			"--replSet=rs", "--bind_ip=" + s.Host, fmt.Sprint("--port=", s.Port), "--dbpath=" + s.Dir, "--nounixsocket", "--quiet", "--wiredTigerCacheSizeGB=0.25", "--oplogSize=50",
			"--keyFile=" + files.path("members.key"), "--tlsMode=requireTLS", "--tlsCertificateKeyFile=both.pem", "--tlsCAFile=" + files.path("clients.pem"),
			"--tlsAllowConnectionsWithoutCertificates", "--setParameter=tlsWithholdClientCertificate=true", "--setParameter=enableTestCommands=1",
			"--setParameter=diagnosticDataCollectionEnabled=false", "--setParameter=scramSHA256IterationCount=5000",
		}, o.settings...)
		s.Start()
		members, hosts = append(members, s), append(hosts, fmt.Sprintf(`{"_id": %d, "host": %q}`, i, s.Address()))
	}
	// A single member elects itself, and only a user may ask for an election.
	const config = `{"_id": "rs", "version": %d, "members": [%s], "settings": {"electionTimeoutMillis": 3600000, "chainingAllowed": false}}`
	first := members[0]
	first.Exec(fmt.Sprintf(`admin {"replSetInitiate": `+config+`}`, 1, hosts[0]))
	first.await(fmt.Sprintf(`admin {"createUser": %q, "pwd": %q, "roles": ["root"]}`, files.User, files.Password))
	for _, s := range members {
		s.User = files.User
	}
	first.Exec(fmt.Sprintf(`admin {"replSetReconfig": `+config+`, "force": true}`, 2, strings.Join(hosts, ",")))
	for _, s := range members {
		s.await(`admin {"find": "system.users"}`)
	}
	return members
}

// StepUp makes a member of a MongoDB replica set its primary.
func (s *Server) StepUp() {
	s.t.Helper()
	s.await(`admin {"replSetStepUp": 1}`)
	s.await(`test {"insert": "elections", "documents": [{}]}`)
}

func (s *Server) await(statement string) {
	s.t.Helper()
	testwait.Within(s.t, 2*time.Minute, func() error {
		_, err := s.Query(s.User, s.Password, statement)
		return err
	})
}

func (s *Server) loginMongoDB(ctx context.Context, user, password string) (*Session, error) {
	o := mongooptions.Client().SetHosts([]string{s.Address()}).SetDirect(true).SetTLSConfig(s.TLSConfig()).SetMaxPoolSize(1).SetServerSelectionTimeout(10 * time.Second)
	if database, name, ok := strings.Cut(user, "/"); ok {
		o.SetAuth(mongooptions.Credential{AuthSource: database, Username: name, Password: password})
	} else if user != "" {
		o.SetAuth(mongooptions.Credential{Username: user, Password: password})
	}
	client, err := mongo.Connect(o)
	if err != nil {
		return nil, err
	}
	disconnect := func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = client.Disconnect(ctx)
	}
	if err := client.Ping(ctx, nil); err != nil {
		disconnect()
		return nil, err
	}
	return &Session{close: disconnect, query: func(ctx context.Context, statement string) (rows [][]string, err error) {
		database, text, _ := strings.Cut(statement, " ")
		var command bson.D
		if err := bson.UnmarshalExtJSON([]byte(text), false, &command); err != nil {
			return nil, err
		}
		var response struct {
			Cursor struct {
				Batch []bson.D `bson:"firstBatch"`
			}
		}
		err = client.Database(database).RunCommand(ctx, command).Decode(&response)
		for _, document := range response.Cursor.Batch {
			rows = append(rows, []string{fmt.Sprint(document[0].Value)})
		}
		return rows, err
	}}, nil
}
