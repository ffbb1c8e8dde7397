package transit

import (
	"context"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

const (
	day                  = 24 * 3600
	defaultWait, maxWait = 7 * day, 90 * day
	// maxEncryptions is the limit of NIST SP 800-38D, section 8.3, for random 96-bit nonces.
	minEncryptions, maxEncryptions = 1000, 1 << 32
)

// config has the settings of a mount.
type config struct {
	disableUpsert                bool
	deletionWait, maxEncryptions uint64
}

func configOf(c *conclavev1.TransitConfig) config {
	return config{c.GetDisableUpsert(), or(c.DeletionWaitSeconds, defaultWait), or(c.MaxEncryptions, maxEncryptions)}
}

func (c config) message() *conclavev1.TransitConfig {
	return &conclavev1.TransitConfig{DisableUpsert: &c.disableUpsert, DeletionWaitSeconds: &c.deletionWait, MaxEncryptions: &c.maxEncryptions}
}

func loadConfig(call *engine.Call) (config, error) {
	c, ok, err := engine.Parsed(call, configPath, func(r *engine.Record) (config, error) {
		stored := new(conclavev1.TransitConfig)
		if err := proto.Unmarshal(r.Value, stored); err != nil {
			return config{}, corrupt(err)
		}
		return configOf(stored), nil
	})
	if !ok {
		c = config{deletionWait: defaultWait, maxEncryptions: maxEncryptions}
	}
	return c, err
}

func readConfig(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.TransitConfig, error) {
	c, err := loadConfig(call)
	return c.message(), err
}

func writeConfig(_ context.Context, call *engine.Call, in *conclavev1.TransitConfig) (*conclavev1.TransitConfig, error) {
	c, err := loadConfig(call)
	if err != nil {
		return nil, err
	}
	out := c.message()
	switch proto.Merge(out, in); {
	case out.GetDeletionWaitSeconds() > maxWait:
		return nil, invalid("deletion_wait must be at most 90d")
	case out.GetMaxEncryptions() < minEncryptions || out.GetMaxEncryptions() > maxEncryptions:
		return nil, invalid("max_encryptions must be between %d and %d", minEncryptions, uint64(maxEncryptions))
	}
	return out, engine.Store(call.Tx, configPath, out)
}

func readCacheConfig(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.TransitCacheConfig, error) {
	c, _, err := engine.Load(call.Tx, cachePath, new(conclavev1.TransitCacheConfig))
	return c, err
}

func writeCacheConfig(_ context.Context, call *engine.Call, in *conclavev1.TransitCacheConfig) (*conclavev1.TransitCacheConfig, error) {
	if in.Size != 0 && in.Size < 10 {
		return nil, invalid("size must be 0, or at least 10")
	}
	return in, engine.Store(call.Tx, cachePath, in)
}
