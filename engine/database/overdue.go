package database

import (
	"fmt"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// overduePath has a record for each static role whose scheduled rotation was rejected, until a
// rotation succeeds. The value is the time of the last rotation, because a node of release 0.2.0
// rotates without deleting the record.
const overduePath = engine.Private + "overdue/"

func markOverdue(tx engine.Tx, role string, r *peerv1.DatabaseStaticRecord) {
	tx.Put(overduePath+role, &engine.Record{Value: []byte(moment(r.Rotated))})
}

// overdue describes the rejected rotation of a static role, or returns "".
func overdue(tx engine.Tx, role string, r *peerv1.DatabaseStaticRecord) (string, error) {
	mark, ok, err := tx.Get(overduePath + role)
	rotated := r.Rotated
	if rotated != 0 { // in the cluster time of the mark
		rotated += tx.Older(overduePath + role)
	}
	if err != nil || !ok || string(mark.Value) != moment(rotated) {
		return "", err
	}
	return fmt.Sprintf("the database rejected the scheduled rotation of static role %s; run 'conclave database rotate %[1]s --mount MOUNT' to retry and see the cause", advice.Quote(role)), nil
}

// overdueOf describes the rejected rotations of a connection.
func overdueOf(tx engine.Tx, connection string) (problems []string, err error) {
	for path := range tx.Scan(overduePath, "") {
		role := strings.TrimPrefix(path, overduePath)
		r, err := staticRole(tx, role)
		if fault.Is(err, fault.NotFound) || err == nil && r.Connection != connection {
			continue
		}
		if err != nil {
			return nil, err
		}
		problem, err := overdue(tx, role, r)
		if err != nil {
			return nil, err
		}
		if problem != "" {
			problems = append(problems, problem)
		}
	}
	return problems, nil
}
