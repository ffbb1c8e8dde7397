package transit

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// The operations that are counted.
const (
	opEncrypt = "encrypt"
	opDecrypt = "decrypt"
	opSign    = "sign"
	opVerify  = "verify"
	opHMAC    = "hmac"
	opExport  = "export"
)

const (
	// maxCallers is how many pairs of caller and operation a version remembers.
	maxCallers = 32
	// recent is how long a version counts as in use.
	recent = 30 * 24 * time.Hour
	// maxWarnings bounds the versions that one response warns of.
	maxWarnings = 10
)

// The shares of max_encryptions, in 64ths, at which something happens to a version. A node keeps at
// most one share unreported, so the last eight cover the other nodes and the counts that crashes
// lose.
const (
	shares        = 64
	rotateShare   = 32 // a successor is created, and waits for its backup
	takeOverShare = 44 // the successor takes over without a backup
	stopShare     = 56 // the version stops encrypting
)

// countsNonces reports whether the number of encryptions is limited. Equal inputs to a convergent
// key use no new nonce, and a rotation would silently break lookups by ciphertext.
func (k *key) countsNonces() bool { return k.kind.shortNonce && !k.Convergent }

func encryptionsIn(r *peerv1.TransitUsageRecord) uint64 {
	for _, total := range r.Totals {
		if total.Operation == opEncrypt {
			return total.Count
		}
	}
	return 0
}

// encryptions is the stored number for a version.
type encryptions uint64

func parseEncryptions(stored *engine.Record) (encryptions, error) {
	r := new(peerv1.TransitUsageRecord)
	if err := proto.Unmarshal(stored.Value, r); err != nil {
		return 0, corrupt(err)
	}
	return encryptions(encryptionsIn(r)), nil
}

// checkNonces fails a request whose encryptions would come too close to the limit. Its ciphertexts
// are then discarded.
func (j *job) checkNonces(ctx context.Context) error {
	if !j.key.countsNonces() || j.call.Meter == nil {
		return nil
	}
	config, err := loadConfig(j.call)
	if err != nil {
		return err
	}
	share := config.maxEncryptions / shares
	for _, u := range j.call.Uses {
		if u.Operation != opEncrypt {
			continue
		}
		stored, _, err := engine.Parsed(j.call, j.key.path(usagePrefix, u.Version), parseEncryptions)
		if err != nil {
			return err
		}
		if unreported := j.call.Meter.Unreported(j.id, u.Version); unreported > 0 && unreported+u.Count > share {
			meter := j.call.Meter
			if _, err := engine.Ask(ctx, j.call, "report", func(ctx context.Context) (bool, error) { return true, meter.Report(ctx) }); err != nil {
				return err
			}
		}
		if uint64(stored)+u.Count > stopShare*share {
			return precondition("version %d of the key is close to max_encryptions, the limit for its nonces; rotate the key, or use its latest version", u.Version)
		}
	}
	return nil
}

// used adds a node's counts to the usage of a version, and rotates a key that needs it.
func used(call *engine.Call, uses []engine.Use) error {
	k, err := findByID(call, uses[0].Subject)
	version := uses[0].Version
	if k == nil || version < k.MinAvailable {
		return err
	}
	config, err := loadConfig(call)
	if err != nil {
		return err
	}
	r, _, err := engine.Load(call.Tx, k.path(usagePrefix, version), new(peerv1.TransitUsageRecord))
	if err != nil {
		return err
	}
	for _, u := range uses {
		r.Totals = addUse(r.Totals, &peerv1.UsageSum{Operation: u.Operation, Count: u.Count, Last: u.Last.Unix()})
		if u.Caller != "" || u.CallerID != "" {
			r.Callers = addUse(r.Callers, &peerv1.UsageSum{Operation: u.Operation, Caller: u.Caller, CallerId: u.CallerID, Count: u.Count, Last: u.Last.Unix()})
		}
	}
	slices.SortFunc(r.Totals, func(a, b *peerv1.UsageSum) int { return cmp.Compare(a.Operation, b.Operation) })
	slices.SortFunc(r.Callers, func(a, b *peerv1.UsageSum) int {
		return cmp.Or(cmp.Compare(b.Last, a.Last), cmp.Compare(a.Caller, b.Caller), cmp.Compare(a.Operation, b.Operation))
	})
	r.Callers = r.Callers[:min(len(r.Callers), maxCallers)]
	if err := engine.Store(call.Tx, k.path(usagePrefix, version), r); err != nil {
		return err
	}
	count, share := encryptionsIn(r), config.maxEncryptions/shares
	if !k.countsNonces() || !k.rotatable() || version != k.Latest || count < rotateShare*share || k.paused(call) {
		return nil
	}
	if k = k.edit(); k.Newest == k.Latest || count < takeOverShare*share {
		return k.rotate(context.Background(), call, count >= takeOverShare*share) // a symmetric key waits for nothing
	}
	k.activate(call)
	k.awaitBackup(call.Tx, true)
	return k.save(call.Tx)
}

// addUse keeps one sum for each operation and caller name, with the ID that was seen last. The
// instances of an application have many tokens and one name.
func addUse(sums []*peerv1.UsageSum, u *peerv1.UsageSum) []*peerv1.UsageSum {
	i := slices.IndexFunc(sums, func(s *peerv1.UsageSum) bool { return s.Operation == u.Operation && s.Caller == u.Caller })
	if i < 0 {
		return append(sums, u)
	}
	if sums[i].Count += u.Count; u.Last >= sums[i].Last {
		sums[i].Last, sums[i].CallerId = u.Last, u.CallerId
	}
	return sums
}

// collectUses has all nodes report, and returns those that did not.
func collectUses(ctx context.Context, call *engine.Call) (missing []string, err error) {
	meter := call.Meter
	if meter == nil {
		return nil, nil
	}
	return engine.Ask(ctx, call, "usage", func(ctx context.Context) ([]string, error) { return meter.ReportAll(ctx), nil })
}

// warnOfUses adds a warning for each version in a range that was used recently.
func (k *key) warnOfUses(ctx context.Context, call *engine.Call, from, through uint32) error {
	missing, err := collectUses(ctx, call)
	if err != nil {
		return err
	}
	if len(missing) > 0 {
		call.Warn("The latest uses of the key on %s are unknown", strings.Join(missing, ", "))
	}
	warned, numbers := 0, k.between(call.Tx, usagePrefix, from, through)
	if len(numbers) > maxGuarded {
		numbers = numbers[len(numbers)-maxGuarded:]
		call.Warn("The uses of the versions before %d were not checked; read keys/%s/usage", numbers[0], k.Name)
	}
	for _, version := range numbers {
		r, _, err := engine.Load(call.Tx, k.path(usagePrefix, version), new(peerv1.TransitUsageRecord))
		if err != nil {
			return err
		}
		text := describeUses(r, call.Now.Add(-recent).Unix())
		if text == "" {
			continue
		}
		if warned++; warned > maxWarnings {
			call.Warn("More versions were used recently; read keys/%s/usage", k.Name)
			break
		}
		call.Warn("Version %d of the key %s was used in the last 30 days: %s", version, k.Name, text)
	}
	return nil
}

// describeUses names the operations and callers since a time, "" if there are none.
func describeUses(r *peerv1.TransitUsageRecord, since int64) string {
	var parts []string
	for _, total := range r.Totals {
		if total.Last < since {
			continue
		}
		var callers []string
		for _, c := range r.Callers {
			if c.Operation == total.Operation && c.Last >= since && len(callers) < 5 {
				name := strconv.Quote(c.Caller)
				if c.Caller == "" {
					name = "unnamed callers such as " + c.CallerId
				}
				callers = append(callers, name)
			}
		}
		part := total.Operation
		if callers != nil {
			part += " by " + strings.Join(callers, ", ")
		}
		parts = append(parts, fmt.Sprintf("%s (last at %s)", part, time.Unix(total.Last, 0).UTC().Format(time.RFC3339)))
	}
	return strings.Join(parts, "; ")
}

func readUsage(ctx context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.TransitUsage, error) {
	const maxPage = 1000
	k, err := loadKey(call, call.Path)
	if err != nil {
		return nil, err
	}
	after, err := strconv.ParseUint(cmp.Or(in.After, "0"), 10, 31)
	if err != nil {
		return nil, invalid("after must be a version number")
	}
	out := new(conclavev1.TransitUsage)
	if out.MissingNodes, err = collectUses(ctx, call); err != nil {
		return nil, err
	}
	limit := min(cmp.Or(max(in.Limit, 0), math.MaxInt32), maxPage)
	for version := range k.numbers(call.Tx, usagePrefix, max(uint32(after)+1, k.MinAvailable)) {
		if int64(len(out.Versions)) == limit {
			out.NextAfter = new(strconv.Itoa(int(out.Versions[limit-1].Version)))
			break
		}
		r, _, err := engine.Load(call.Tx, k.path(usagePrefix, version), new(peerv1.TransitUsageRecord))
		if err != nil {
			return nil, err
		}
		out.Versions = append(out.Versions, &conclavev1.TransitVersionUsage{Version: version, Totals: showUses(r.Totals), Callers: showUses(r.Callers)})
	}
	return out, nil
}

func showUses(sums []*peerv1.UsageSum) (uses []*conclavev1.TransitUse) {
	for _, s := range sums {
		uses = append(uses, &conclavev1.TransitUse{Operation: s.Operation, Caller: s.Caller, CallerId: s.CallerId, Count: s.Count, Last: timestamp(s.Last)})
	}
	return uses
}

// timestamp converts Unix seconds. JSON has no form for times outside of the years 1 to 9999.
func timestamp(seconds int64) *timestamppb.Timestamp {
	return &timestamppb.Timestamp{Seconds: min(max(seconds, 0), 253402300799)}
}
