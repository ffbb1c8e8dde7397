package totp

import (
	"context"
	"encoding/binary"
	"strconv"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/otp"
)

const (
	usagePrefix = engine.Private + "usage/" // NAME
	historyPath = engine.Private + "history"
)

const (
	lockAfter   = 5 // wrong codes in a row
	longestLock = otp.LongestLock
)

// usage is what validations have recorded about a key. It is stored as its four fields, each of 8
// bytes, big endian. Times are Unix seconds.
type usage struct {
	// Epoch is that of the last write. In a later epoch, newer writes may have been lost.
	Epoch uint64
	// UsedUntil is the end of the last accepted time step.
	UsedUntil int64
	// Failures counts the wrong codes since then.
	Failures    uint64
	LockedUntil int64
}

// history says since when the mount has lost no validation. It is stored like usage.
type history struct {
	Epoch uint64
	Since int64
}

// load reports false for a record that is missing or damaged.
func load(tx engine.Tx, path string, into any) (bool, error) {
	r, ok, err := tx.Get(path)
	if err != nil || !ok {
		return false, err
	}
	n, _ := binary.Decode(r.Value, binary.BigEndian, into)
	return n == binary.Size(into), nil
}

func store(tx engine.Tx, path string, from any) {
	value, _ := binary.Append(nil, binary.BigEndian, from) // it has a fixed size
	tx.Put(path, &engine.Record{Value: value})
}

func (u *usage) save(call *engine.Call) {
	u.Epoch = call.Tx.Revision().Epoch
	store(call.Tx, usagePrefix+call.Path, u)
}

// completeSince returns a time that is not before the last restore of the mount, promotion or
// quorum recovery. A restore leaves the record out, and the others begin an epoch. The first
// request that notices either records its own time.
func completeSince(call *engine.Call) (int64, error) {
	var h history
	ok, err := load(call.Tx, historyPath, &h)
	if now := (history{call.Tx.Revision().Epoch, call.Now.Unix()}); err == nil && (!ok || h.Epoch != now.Epoch || h.Since > now.Since+longestLock) {
		h = now
		store(call.Tx, historyPath, h)
	}
	return h.Since, err
}

// loadUsage returns the usage of a key. If validations may have been lost, it treats every code
// that they could have accepted as used, and the caller has to save that.
func loadUsage(call *engine.Call, k *key) (u *usage, lost bool, err error) {
	u = new(usage)
	ok, err := load(call.Tx, usagePrefix+call.Path, u)
	if err != nil {
		return nil, false, err
	}
	// Times that far ahead were recorded by a wrong clock, which has been set back since.
	if !ok || max(u.UsedUntil, u.LockedUntil) > call.Now.Unix()+2*k.period+2*longestLock {
		*u = usage{}
	} else if u.Epoch == call.Tx.Revision().Epoch {
		return u, false, nil
	}
	since, err := completeSince(call)
	u.UsedUntil = max(u.UsedUntil, (since/k.period+int64(k.GetSkew())+1)*k.period)
	return u, true, err
}

// match returns the end of the latest time step that has the code, and 0 if none has.
func (k *key) match(code string, now int64) (until int64) {
	if step, ok := k.generator().Match(code, now); ok {
		return (step + 1) * k.period
	}
	return 0
}

// validate returns a wrong code as a success, because only a success commits the count.
func validate(_ context.Context, call *engine.Call, in *conclavev1.TOTPCode) (*conclavev1.TOTPValidation, error) {
	if in.Code == "" {
		return nil, invalid("the code value is required")
	}
	k, err := loadKey(call)
	if err != nil {
		return nil, err
	}
	u, lost, err := loadUsage(call, k)
	if err != nil {
		return nil, err
	}
	now := call.Now.Unix()
	until, result := k.match(in.Code, now), "valid"
	switch {
	case u.LockedUntil > now && lost:
		result = "locked"
	case u.LockedUntil > now: // not Exhausted: clients would sleep and send the same code again
		call.Audit("result", "locked")
		return nil, fault.New(fault.Precondition, "the key is locked after too many wrong codes; try again in %v", time.Duration(u.LockedUntil-now)*time.Second)
	case until == 0:
		result = "wrong"
		if u.Failures++; u.Failures >= lockAfter {
			u.LockedUntil = now + otp.LockSeconds(u.Failures-lockAfter)
		}
		call.Audit("failures", strconv.FormatUint(u.Failures, 10))
	case until-k.period >= u.UsedUntil:
		*u = usage{UsedUntil: until}
	case lost:
		result = "used"
		call.Warn("The code may have been used before a restore or failover; wait for a new code, for at most %v", time.Duration(u.UsedUntil-now)*time.Second)
	default:
		call.Audit("result", "used")
		return nil, invalid("code already used; wait until the next time period")
	}
	call.Audit("result", result)
	u.save(call)
	return &conclavev1.TOTPValidation{Valid: result == "valid"}, nil
}
