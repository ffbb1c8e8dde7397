package team

import (
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/dotenv"
)

// noteUnrevoked lists the scheduled credentials of which the person has had an earlier value that
// its issuer may still accept.
func (k *knowledge) noteUnrevoked() error {
	for record := range k.tx.View.Scan(state.SchedulesPrefix, "") {
		item, err := k.Inventory.FindKey(k.q.Tx, k.call.Now, record[len(state.SchedulesPrefix):])
		if err != nil {
			k.omit("Earlier values of a scheduled secret that cannot be opened.")
		}
		if item == nil || !k.coversSecret(item.Path) || k.q.MayRead(variables.PlaceOf(item)) != nil {
			continue
		}
		if err := k.noteEarlierValues(item); err != nil {
			return err
		}
	}
	return nil
}

func (k *knowledge) noteEarlierValues(item *inventory.Item) error {
	schedule, err := inventory.ScheduleOf(k.q.Tx, item)
	if schedule == nil {
		return err
	}
	values, err := inventory.ValuesOf(k.q.Tx, k.call.Now, item)
	if err != nil {
		return err
	}
	call, field := item.Mount.Call(k.q.Tx, k.call.Now), schedule.Settings.Field
	call.Path = item.Name
	versions, _ := k.q.Versions(variables.PlaceOf(item)) // examine has reported a damaged secret
	for _, v := range versions {
		status, err := values.Status(v.Version, field)
		if err != nil {
			return err
		}
		if !status.AwaitsProof {
			continue
		}
		stored, _ := guard.Bookkeeping.Readers(item.Mount.Engine.Credentials).Hidden(call, v.Version) // it can be destroyed
		if from, known := k.values[dotenv.Fields(stored.GetObject())[field]]; known {
			k.list(item.Path, field, from.last, from.uncertain || status.Validity == inventory.PartlyRevoked)
		}
	}
	return nil
}
