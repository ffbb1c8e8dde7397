package database

import (
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The records of a mount. Those that callers name are at the paths of their routes.
const (
	configPath = "config/" // NAME: the id of the connection
	rolePath   = "roles/"
	staticPath = "static-roles/"

	connectionPath = engine.Private + "connections/" // ID
	accountPath    = engine.Private + "accounts/"    // ID/NAME: an account that has to be looked after
)

var recordKinds = slices.Concat(
	engine.Declare(engine.RestoreWithMount, configPath+"*", rolePath+"*", accountPath+"*", engine.DuePattern),
	engine.Declare(engine.RestoreCredential, connectionPath+"*", staticPath+"*"),
	engine.Declare(engine.RestoreNever, overduePath+"*"),
)

func encode(m proto.Message) []byte {
	b, _ := proto.MarshalOptions{Deterministic: true}.Marshal(m) // texts were checked to be UTF-8
	return b
}

// The routes of connections and static roles use these only for their names.
var (
	connections = engine.Collection[*peerv1.DatabaseConnectionRecord]{Pattern: configPath + "+", Kind: "connection"}
	staticRoles = engine.Collection[*peerv1.DatabaseStaticRecord]{Pattern: staticPath + "+", Kind: "static role"}
)

// connection is one with its id.
type connection struct {
	id string
	// hidden ones were deleted, and have accounts left.
	hidden bool
	*peerv1.DatabaseConnectionRecord
}

var errNoConnection = fault.New(fault.NotFound, "the connection does not exist; run 'conclave database config' to list connections")

// connectionNamed finds a connection that has not been deleted.
func connectionNamed(tx engine.Tx, name string) (*connection, error) {
	r, ok, err := tx.Get(configPath + name)
	if err != nil || !ok {
		return nil, orNone(err, fault.New(fault.NotFound, "connection %q does not exist; run 'conclave database config' to list connections", name))
	}
	return connectionAt(tx, string(r.Value))
}

// connectionAt finds a connection by its id, also one that was deleted and has accounts left.
func connectionAt(tx engine.Tx, id string) (*connection, error) {
	r, ok, err := engine.Load(tx, connectionPath+id, new(peerv1.DatabaseConnectionRecord))
	if err != nil || !ok || r.Config == nil || r.Current == nil {
		return nil, orNone(err, errNoConnection)
	}
	record, _, err := tx.Get(connectionPath + id)
	return &connection{id, record.Index.Gone, r}, err
}

func (c *connection) save(tx engine.Tx) {
	tx.Put(connectionPath+c.id, &engine.Record{Index: engine.Index{Gone: c.hidden}, Value: encode(c.DatabaseConnectionRecord)})
}

func orNone(err, none error) error {
	if err != nil {
		return err
	}
	return none
}

// subject names an account for changes of it, one after the other.
func subject(connection, username string) string { return connection + "/" + username }

// keepAccount notes that the connection is needed for an account, and forgetAccount that it is not.
func keepAccount(tx engine.Tx, connection, username string) {
	tx.Put(accountPath+subject(connection, username), new(engine.Record))
}

// keepNewAccount refuses the name of an account that is there: the end of one lease would take the
// account of the other.
func keepNewAccount(tx engine.Tx, connection, username string) error {
	if _, taken, err := tx.Get(accountPath + subject(connection, username)); err != nil || taken {
		return orNone(err, fault.New(fault.Precondition, "username_template generated the name of an existing account; add {{random 20}} to it"))
	}
	keepAccount(tx, connection, username)
	return nil
}

func forgetAccount(tx engine.Tx, connection, username string) {
	tx.Delete(accountPath + subject(connection, username))
}

// accounts yields those that a connection is needed for.
func accounts(tx engine.Tx, connection string) iter.Seq[string] {
	return func(yield func(string) bool) {
		prefix := accountPath + connection + "/"
		for path := range tx.Scan(prefix, "") {
			if !yield(path[len(prefix):]) {
				return
			}
		}
	}
}

// garbage finds what deleted connections have left that have no accounts any more.
func garbage(tx engine.Tx, _ time.Time) iter.Seq[string] {
	return func(yield func(string) bool) {
		for path, x := range tx.Scan(connectionPath, "") {
			if x.Gone && !some(accounts(tx, path[len(connectionPath):])) && !yield(path) {
				return
			}
		}
	}
}

func some(names iter.Seq[string]) bool {
	for range names {
		return true
	}
	return false
}
