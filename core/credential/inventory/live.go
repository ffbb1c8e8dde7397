package inventory

import (
	"maps"
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// Role says why a value of a scheduled secret can work.
type Role uint8

// The roles.
const (
	CurrentValue Role = iota
	// PendingValue is that of a rotation, and can become the next version.
	PendingValue
	ReplacedValue
	// IdleValue is the password of the PostgreSQL account that programs do not get. It is no
	// version, because each of the app's tokens could read one.
	IdleValue
)

// LiveValue is a value that the issuer of a scheduled secret may accept.
type LiveValue struct {
	Role  Role
	Field string
	// Version is the one that has the value. For an idle password, it is the version that was
	// current when the password was set.
	Version uint32
	// Value is empty for a version that is gone, and for an idle password.
	Value string
	// Account is set for an idle password, unless a release has not recorded it.
	Account string
	// ValueStatus has AwaitsProof for an idle password that no rotation will replace. A value
	// that a client has written back has the Validity of the version RevokedAs.
	ValueStatus
	RevokedAs uint32
}

// LiveValuesOf is Values.Live for a single question.
func LiveValuesOf(tx *state.Tx, now time.Time, item *Item) ([]LiveValue, error) {
	values, err := ValuesOf(tx, now, item)
	if err != nil {
		return nil, err
	}
	return values.Live()
}

// Live returns the values of a scheduled secret that can still work, beginning with the current
// one. A value may work until a proof or a statement says otherwise. A secret without a schedule
// has none. See docs/internals/design/secrets.md#the-status-of-a-value.
func (v *Values) Live() ([]LiveValue, error) {
	schedule, err := ScheduleOf(v.tx, v.item)
	if schedule == nil {
		return nil, err
	}
	rotation, err := state.Read(v.tx, state.RotationsPrefix+v.item.Key, new(peerv1.RotationRecord))
	if err != nil {
		return nil, err
	}
	l := &liveSearch{Values: v, schedule: schedule, field: schedule.Settings.Field, tested: schedule.Retired}
	if rotation.Failure == "" { // the last rotation has found no earlier value that works
		l.tested = max(l.tested, schedule.Proof.GetVersion())
	}
	for _, add := range []func() error{l.open, l.addCurrent, l.addReplaced, l.addIdle} {
		if err := add(); err != nil {
			return nil, err
		}
	}
	return l.found, nil
}

type liveSearch struct {
	*Values
	schedule *peerv1.ScheduleRecord
	field    string
	// tested is the version up to which a worker has seen the issuer reject each retained value.
	tested uint32
	// stored has the fields of each version that is not gone, and of a pending value under 0.
	stored map[uint32]map[string]string
	found  []LiveValue
}

func (l *liveSearch) open() error {
	held, err := guard.Bookkeeping.Readers(l.item.source.Credentials).Held(l.item.source.call(l.tx, l.now, l.item.Name))
	l.stored = map[uint32]map[string]string{}
	for _, h := range held {
		l.stored[h.Version] = dotenv.Fields(h.Data)
	}
	return err
}

func (l *liveSearch) valueAt(role Role, version uint32) (x LiveValue, err error) {
	x = LiveValue{Role: role, Field: l.field, Version: version, Value: l.stored[version][l.field]}
	if x.ValueStatus, err = l.Status(version, ""); err != nil {
		return x, err
	}
	if x.RevokedAs = l.revokedAs(x); x.RevokedAs == 0 {
		return x, nil
	}
	earlier, err := l.Status(x.RevokedAs, "")
	x.Validity, x.AwaitsProof = earlier.Validity, x.AwaitsProof && earlier.AwaitsProof
	return x, err
}

// revokedAs returns the earlier version whose proof applies to a value that was written back, or 0.
// The proof no longer applies once a worker has found the value to work.
func (l *liveSearch) revokedAs(x LiveValue) uint32 {
	for _, version := range slices.Backward(slices.Sorted(maps.Keys(l.stored))) {
		isSame := x.Value != "" && l.stored[version][l.field] == x.Value
		switch {
		case !isSame || version == 0 || version > x.Version:
		case version < x.Version && hasProof(l.schedule, version):
			return version
		case version == l.schedule.VerifiedVersion:
			return 0
		}
	}
	return 0
}

func (l *liveSearch) addCurrent() error {
	current, err := l.valueAt(CurrentValue, l.item.Version)
	l.found = append(l.found, current)
	if pending := l.stored[0]; pending != nil {
		x := LiveValue{Role: PendingValue, Field: l.field, Version: l.item.Version + 1, Value: pending[l.field]}
		x.Validity = MayWork
		l.found = append(l.found, x)
	}
	return err
}

func (l *liveSearch) addReplaced() error {
	first := l.tested + 1
	if stated := l.schedule.Statement.GetVersion(); stated < l.schedule.Partial {
		first = min(first, stated+1)
	}
	for version := first; version < l.item.Version; version++ {
		if version > l.schedule.Partial && version <= l.tested {
			continue
		}
		x, err := l.valueAt(ReplacedValue, version)
		if err != nil {
			return err
		}
		if version <= l.tested && x.Validity == MayWork {
			x.Validity = PartlyRevoked
		}
		if x.AwaitsProof && !l.isCurrent(x) {
			l.found = append(l.found, x)
		}
	}
	return nil
}

// isCurrent goes by the generation only for a version that is gone, because a value that returns
// has its former generation again.
func (l *liveSearch) isCurrent(x LiveValue) bool {
	if x.Value != "" {
		return x.Value == l.found[0].Value
	}
	return uint64(x.Version) >= l.item.Generation && x.Version > l.schedule.Owed
}

// addIdle counts a PostgreSQL schedule of 0.6.0 as having an idle account.
func (l *liveSearch) addIdle() error {
	r, s := l.schedule, l.schedule.Settings
	isPostgreSQL := r.IdleAccount != "" || s.Arguments["kind"] == "postgresql"
	isInUse := len(r.Idle) > 0 && !r.IdleUnused
	if !isInUse || !isPostgreSQL || inject.Off("idle-password") {
		return nil
	}
	x := LiveValue{Role: IdleValue, Field: l.field, Version: r.IdleVersion, Account: r.IdleAccount}
	x.Validity, x.AwaitsProof = MayWork, r.Stopped || s.Rotator != OverlapRotator
	for version := max(r.IdleVersion, 1); version <= l.item.Version && l.Mark() != nil; version++ {
		status, err := l.Status(version, "")
		if err != nil {
			return err
		}
		x.Leak = max(x.Leak, status.Leak)
	}
	if x.Account == "" && s.Arguments["second_user"] != "" {
		if x.Account = s.Arguments["second_user"]; l.stored[l.item.Version][s.IdField] == x.Account {
			x.Account = s.Arguments["user"]
		}
	}
	l.found = append(l.found, x)
	return nil
}
