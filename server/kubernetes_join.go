package server

import (
	"context"
	"crypto/sha256"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/fsync"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

var errNoCluster = errors.New("no cluster has published its CA yet; run 'conclave operator init' on one pod")

// joinToken combines the published CA with the pod's own token.
func (k *Kubernetes) joinToken(ctx context.Context, nodeID string) (member.JoinToken, error) {
	m, err := k.api.ConfigMap(ctx, k.Namespace, k.CAConfigMap)
	if err != nil {
		return member.JoinToken{}, err
	}
	current, _ := pem.Decode([]byte(m.Data[caEntry]))
	if current == nil {
		return member.JoinToken{}, errNoCluster
	}
	secret, err := textfile.MaxValue.ReadFile(k.JoinTokenFile)
	fingerprint := sha256.Sum256(current.Bytes)
	return member.JoinToken{
		Cluster: m.Data[clusterEntry], CA: fingerprint[:], Addresses: []string{k.JoinAddress}, Node: nodeID, Secret: strings.TrimSpace(string(secret)),
	}, err
}

// retryJoin calls join until it succeeds or ctx ends, and logs each new reason for a failure.
func retryJoin(ctx context.Context, logger *slog.Logger, join func() error) (joined bool) {
	for logged := ""; ; {
		err := join()
		if err == nil {
			return true
		}
		if reason := err.Error(); reason != logged && ctx.Err() == nil {
			logged = reason
			logger.Warn("this pod has not joined the cluster yet", "reason", reason)
		}
		pause := 2 * time.Second
		if fault.Is(err, fault.Denied) || fault.Is(err, fault.Unauthenticated) { // each attempt is audited, and an operator must act
			pause = 10 * time.Second
		}
		if !sleep.For(ctx, pause) {
			return false
		}
	}
}

// joinByRule joins the cluster of this installation. It never founds one.
func (s *setup) joinByRule(ctx context.Context) {
	retryJoin(ctx, s.logger, func() error {
		token, err := s.cfg.Kubernetes.joinToken(ctx, s.cfg.NodeID)
		if err == nil {
			_, err = s.decide(func() (*birth, error) { return s.joinWith(ctx, token) })
		}
		return err
	})
}

const (
	// rejoinDir is the directory, in the data directory, of the next identity of a removed node.
	rejoinDir = "rejoin"
	// removedAlarm is raised when the node learns of its removal, or the others reject it.
	removedAlarm = "removed"
)

// rejoin lets a removed node join again, such as a pod that returns with its old volume after the
// StatefulSet was scaled down. The node keeps its data until its own cluster has accepted it.
func (n *node) rejoin(ctx context.Context) error {
	if n.cfg.Kubernetes == nil {
		return nil
	}
	cfg := *n.cfg
	cfg.DataDir = filepath.Join(cfg.DataDir, rejoinDir)
	for sleep.For(ctx, time.Second) {
		joined := false
		retryJoin(ctx, n.logger, func() error {
			if !slices.ContainsFunc(n.cluster.ActiveAlarms(), func(a cluster.Alarm) bool { return a.ID == removedAlarm }) {
				return nil
			}
			token, err := cfg.Kubernetes.joinToken(ctx, cfg.NodeID)
			if err != nil {
				return err
			}
			if token.Cluster != n.identity.Cluster {
				return errors.New("its volume belongs to another cluster than the one that this installation has now")
			}
			if err := os.MkdirAll(cfg.DataDir, 0o700); err != nil {
				return err
			}
			_, err = (&setup{machine: n.machine, cfg: &cfg}).joinWith(ctx, token)
			joined = err == nil
			return err
		})
		if joined {
			return errors.New("this node was removed and has joined again, so it stops in order to start with a new identity")
		}
	}
	return nil
}

// finishRejoin replaces the data of a removed node, except for its audit logs. It can be repeated
// after a crash, because the new identity moves last.
func finishRejoin(dir string) error {
	next := filepath.Join(dir, rejoinDir, identityFile)
	if _, err := os.Stat(next); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if name := e.Name(); name != rejoinDir && name != lockFile && !strings.HasPrefix(name, "audit") {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, name)))
		}
	}
	if err = errors.Join(err, fsync.Dir(dir)); err == nil {
		err = os.Rename(next, filepath.Join(dir, identityFile))
	}
	if err != nil {
		return fmt.Errorf("cannot replace the data of the removed node: %w", err)
	}
	return errors.Join(os.RemoveAll(filepath.Dir(next)), fsync.Dir(dir))
}
