package transit

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// A restriction must survive a restore. It makes a snapshot due, and the audit log has it as
//
//	NAME.ID disabled
//	NAME.ID min_decryption_version=5
//
// for a restore from an earlier snapshot.
const (
	restrictDisabled = "disabled"
	restrictMinimum  = "min_decryption_version="
)

// restrict records what the key has lost since before. A deletion counts as disabling: repeating it
// could destroy a key that was undeleted later.
func (k *key) restrict(call *engine.Call, before *key) {
	disabled, raised := k.Disabled && !before.Disabled || k.Deleted != 0, k.MinDecryption > before.MinDecryption
	if disabled {
		call.Restrict(k.fullID() + " " + restrictDisabled)
	}
	if raised {
		call.Restrict(k.fullID() + " " + restrictMinimum + strconv.Itoa(int(k.MinDecryption)))
	}
	if disabled || raised {
		engine.AwaitBackup(call.Tx, k.fullID(), false)
	}
}

func reapply(ctx context.Context, call *engine.Call) (note string, err error) {
	id, restriction, _ := strings.Cut(call.Path, " ")
	k, err := findByID(call, id)
	if err != nil {
		return "", err
	}
	if k == nil {
		return disableDeleted(call.Tx, id)
	}
	k = k.edit()
	if restriction == restrictDisabled && !k.Disabled {
		k.Disabled = true
		return keyPrefix + k.Name + " was disabled or deleted by a lost write and is disabled", k.save(call.Tx)
	}
	minimum, _ := strconv.ParseUint(strings.TrimPrefix(restriction, restrictMinimum), 10, 31)
	if uint32(minimum) <= k.MinDecryption {
		return "", nil
	}
	note = fmt.Sprintf("%s%s has min_decryption_version %d again, as a lost write set it", keyPrefix, k.Name, minimum)
	switch {
	case uint32(minimum) <= k.Latest:
	case uint32(minimum) <= k.Newest:
		k.activate(call)
	case !k.rotatable():
		k.Disabled = true
		return keyPrefix + k.Name + " is disabled: a lost write retired all of its versions", k.save(call.Tx)
	default: // every restored version is retired, so the key needs a new one
		k.Newest = uint32(minimum)
		if err := k.rotate(ctx, call, true); err != nil {
			return "", err
		}
		note += fmt.Sprintf("; later versions are lost, so version %d was created", k.Latest)
	}
	if k.MinDecryption = uint32(minimum); k.MinEncryption != 0 {
		k.MinEncryption = max(k.MinEncryption, k.MinDecryption)
	}
	return note, k.save(call.Tx)
}

// disableDeleted handles a key that the snapshot has as deleted, and that was undeleted and then
// restricted. Undeleting it again must not lift that restriction.
func disableDeleted(tx engine.Tx, id string) (note string, err error) {
	k, err := findDeleted(tx, id)
	if k == nil || k.Disabled {
		return "", err
	}
	k.Disabled = true
	return deletedPrefix + id + " was restricted by a lost write, and is disabled if you undelete it", k.saveAt(tx, deletedPrefix+id)
}
