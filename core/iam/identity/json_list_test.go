package identity

import (
	"fmt"
	"math/rand/v2"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// plainList derives Vault's form of a list from the message.
var plainList = engine.Changed(func(fields map[string]any) {
	engine.OnePage(fields)
	all := fields["key_info"].(map[string]any)
	for key, info := range all {
		about := info.(map[string]any)
		if alias, ok := about["alias"].(map[string]any); ok {
			for _, name := range []string{"id", "metadata", "creation_time", "last_update_time"} {
				delete(alias, name)
			}
			alias["local"], all[key] = false, alias
		} else if size, ok := about["size"].(map[string]any); ok {
			size["name"], all[key] = about["name"], size
		}
	}
}, schema.Unchanged)

func TestListsAreEncodedAsTheirMessages(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(testsize.Seed(t), 0))
	text := func() string {
		return []string{"a", `"\`, "<é>&", "\n\x01", "{", "["}[random.IntN(6)] + fmt.Sprint(random.IntN(1000))
	}
	pairs := func() map[string]string {
		return []map[string]string{nil, {text(): text(), text(): ""}}[random.IntN(2)]
	}
	alias := func() *conclavev1.EntityAlias {
		a := &conclavev1.EntityAlias{
			Id: text(), CanonicalId: text(), Name: text(), MountAccessor: text(), MountPath: text(), MountType: text(),
			Metadata: pairs(), CustomMetadata: pairs(), CreationTime: at(random.Int64N(2e9)), LastUpdateTime: at(0),
		}
		return []*conclavev1.EntityAlias{a, {}}[random.IntN(5)/4]
	}
	for range 200 {
		list := &conclavev1.IdentityList{KeyInfo: map[string]*conclavev1.IdentityList_Info{}}
		for range random.IntN(4) {
			key := text()
			list.Keys = append(list.Keys, key)
			list.KeyInfo[key] = []*conclavev1.IdentityList_Info{
				{Name: text()},
				{Name: text(), Aliases: []*conclavev1.EntityAlias{alias(), alias()}},
				{Name: text(), Alias: alias()},
				{Name: text(), Size: &conclavev1.IdentityList_GroupSize{NumMemberEntities: random.Uint32N(3), NumParentGroups: random.Uint32()}},
			}[random.IntN(4)]
		}
		got, err := identitiesShape.Encode(list)
		if want, _ := plainList.Encode(list); string(got) != string(want) || err != nil {
			t.Fatalf("got %s, %v\nwant %s", got, err, want)
		}
	}
}

func TestEncodingAListAllocatesNothingForEachKey(t *testing.T) {
	list := &conclavev1.IdentityList{KeyInfo: map[string]*conclavev1.IdentityList_Info{}}
	for i := range 1000 {
		key := fmt.Sprint("entity-", i)
		list.Keys, list.KeyInfo[key] = append(list.Keys, key), &conclavev1.IdentityList_Info{Name: key}
	}
	if n := testing.AllocsPerRun(1, func() { _, _ = identitiesShape.Encode(list) }); n > 50 {
		t.Errorf("encoding 1,000 keys allocates %v times", n)
	}
}
