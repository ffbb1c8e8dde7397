package database

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const redisAdmin = "ACL SETUSER $ADMIN on >" + firstPassword + " +acl +client +info +ping"

func redisSite(t *testing.T, server *dbtest.Server) *site {
	s := newSite(t, server, "EXISTS key", object{"plugin_name": "redis", "host": server.Host, "port": server.Port})
	s.exec(redisAdmin)
	return s
}

// withReplica returns a site with the role "app", whose server has a connected replica.
func withReplica(t *testing.T) (*site, *dbtest.Server) {
	primary := dbtest.Redis(t)
	replica := dbtest.Redis(t, dbtest.With("masteruser "+primary.User, `masterauth "`+primary.Password+`"`, fmt.Sprint("replicaof ", primary.Host, " ", primary.Port)))
	s := redisSite(t, primary)
	replica.Exec(strings.ReplaceAll(redisAdmin, "$ADMIN", s.admin), "ACL SAVE")
	s.awaitReplica(replica)
	s.healthy()
	s.role(`["~*", "+@read"]`, nil)
	return s, replica
}

func (s *site) awaitReplica(replica *dbtest.Server) {
	s.Helper()
	testwait.Eventually(s, func() error {
		rows, err := replica.Query(replica.User, replica.Password, "INFO replication")
		if err == nil && (!strings.Contains(rows[0][0], "master_link_status:up") || !strings.Contains(s.value("INFO replication"), "state=online")) {
			err = fmt.Errorf("the replica is not connected: %s", rows[0][0])
		}
		return err
	})
}

func (s *site) stopReplica(replica *dbtest.Server) {
	s.Helper()
	replica.Stop()
	testwait.Eventually(s, func() error {
		if info := s.value("INFO replication"); !strings.Contains(info, "connected_slaves:0") {
			return fmt.Errorf("the replica is still connected: %s", info)
		}
		return nil
	})
}

// Only connected replicas counted, so one that restarted kept a revoked user and an old password.
func TestRedisReplicaRestarts(t *testing.T) {
	t.Parallel()
	s, replica := withReplica(t)
	u, kept := s.user(), s.user()
	s.stopReplica(replica)
	s.m.Engine.External.Disconnect() // a new leader remembers nothing
	s.rejected(s.m.End(u.lease), replica.Address())
	s.lockedOut(u)
	s.revoke(s.user(), "is disconnected") // the replica never got this one
	replica.Start()
	s.awaitReplica(replica)
	open := s.login(replica, u)
	s.revoke(u, "")
	s.lockedOutOf(replica, u, open)

	s.stopReplica(replica)
	s.rejected(s.try("rotate-root/db", object{"without_backup": true}), replica.Address())
	if h := s.health(); h.Healthy || !strings.Contains(h.Error, "ACL DELUSER conclave-replica:"+replica.Address()) {
		t.Errorf("the health is %v", h)
	}
	s.exec("ACL DELUSER conclave-replica:" + replica.Address())
	s.revoke(kept, "")
}

// A replica was recorded only when it got an account or a password from the cluster.
func TestRedisReplicaWithCopiedUsers(t *testing.T) {
	t.Parallel()
	s, replica := withReplica(t)
	s.stopReplica(replica)
	s.rejected(s.try("rotate-root/db", object{"without_backup": true}), replica.Address())
	u := s.user()
	replica.Start()
	s.awaitReplica(replica)
	replica.Exec("ACL SETUSER "+u.Username+" on >"+u.Password+" ~* +@read", "ACL SAVE")
	s.healthy()
	s.stopReplica(replica)
	s.rejected(s.m.End(u.lease), replica.Address())
	replica.Start()
	s.awaitReplica(replica)
	open := s.login(replica, u)
	s.revoke(u, "")
	s.lockedOutOf(replica, u, open)
}

// The account was not found on the new server, and that counted as revoked.
func TestConnectionMovesToAnotherServer(t *testing.T) {
	t.Parallel()
	s, second := redisSite(t, dbtest.Redis(t)), dbtest.Redis(t)
	second.Exec(strings.ReplaceAll(redisAdmin, "$ADMIN", s.admin))
	s.healthy()
	s.role(`["~*", "+@read"]`, nil)
	left, returned := s.user(), s.user()
	moved, former := with(s.config, object{"port": second.Port}), fmt.Sprint("localhost:", s.server.Port)
	s.contains(s.warnings(engine.Write, "config/db", decode(t, s.m, "config/db", moved)), "accounts at "+former)
	s.put("config/db", moved)
	warnings, err := s.m.EndWithWarnings(left.lease)
	s.contains(fmt.Sprint(warnings, err), "was created at "+former)
	s.put("config/db", s.config)
	s.revoke(returned, "")
}

// One replica that rejected the connection stopped all changes on the primary.
func TestRedisReplicaRejectsTheConnection(t *testing.T) {
	t.Parallel()
	s, replica := withReplica(t)
	before := s.user()
	replica.Exec("ACL DELUSER " + s.admin)
	s.m.Engine.External.Disconnect()
	s.lacks("replica " + replica.Address())
	s.revoke(s.user(), "could not be checked")
	s.rejected(s.m.End(before.lease), replica.Address())
	s.lockedOut(before)
}

func TestRedisPrimaryCannotSave(t *testing.T) {
	t.Parallel()
	s, replica := withReplica(t)
	u := s.user()
	open := s.login(replica, u)
	s.exec("ACL SETUSER $ADMIN -acl|save")
	s.rejected(s.m.End(u.lease), "lacks a permission")
	s.lockedOut(u)
	s.lockedOutOf(replica, u, open)
}

// After rotate-root and a restart, the cluster was locked out.
func TestRedisWithoutACLFile(t *testing.T) {
	t.Parallel()
	s := redisSite(t, dbtest.Redis(t, dbtest.NoACLFile))
	s.lacks("aclfile")
	s.role(`["~*", "+@read"]`, nil)
	s.revoke(s.user(), "")
	s.rejected(s.try("rotate-root/db", object{"without_backup": true}), "aclfile")
	s.exec("ACL SETUSER $ADMIN -acl|deluser")
	s.lacks("lacks a permission")
}

// One node of three got the account.
func TestRedisCluster(t *testing.T) {
	t.Parallel()
	s := redisSite(t, dbtest.Redis(t, dbtest.With("cluster-enabled yes", fmt.Sprint("cluster-port ", dbtest.FreePort(t)))))
	if err := s.try("config/db", s.config); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), "Redis Cluster") {
		t.Errorf("the connection: %v", err)
	}
	s.put("config/db", with(s.config, object{"verify_connection": false}))
	s.role(`["~*", "+@read"]`, nil)
	_, _, err := s.m.Lease(engine.Read, "creds/app", none)
	s.rejected(err, "Redis Cluster")
}
