package app

import (
	"cmp"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/span"
)

// cacheSettings returns nil if no flag changes them.
func (x *creation) cacheSettings(c *cobra.Command) (*conclavev1.AppCacheSettings, error) {
	in := new(conclavev1.AppCacheSettings)
	if c.Flags().Changed("cache-people") {
		in.People = &x.cachePeople
	}
	if c.Flags().Changed("cache") {
		if x.maxAge != 0 && (x.maxAge < time.Second || x.maxAge > 90*24*time.Hour) {
			return nil, cli.Usagef("--cache must be 0, or between 1s and 90d")
		}
		in.MaxAgeSeconds = new(uint64(x.maxAge / time.Second))
	}
	switch {
	case in.People == nil && in.MaxAgeSeconds == nil:
		return nil, nil
	case len(x.environments) == 0:
		return nil, cli.Usagef("--cache and --cache-people require --env")
	}
	return in, nil
}

// setCache applies the flags to a service that exists, and describes the result.
func (x *creation) setCache(c *cobra.Command, service string) (text cli.Sections, err error) {
	if x.caching == nil {
		return nil, nil
	}
	for _, environment := range x.environments {
		app := service + "/" + environment
		if x.dryRun {
			for _, flag := range []string{"cache", "cache-people"} {
				if f := c.Flag(flag); f.Changed {
					text = append(text, cli.Linef("%s would get --%s=%s.", app, flag, cmp.Or(f.Value.String(), "0")))
				}
			}
			continue
		}
		s, err := cli.CallRoute(c, "write", "sys/apps/"+app+"/cache", x.caching, new(conclavev1.AppCacheSettings))
		if err != nil {
			return nil, fmt.Errorf("the app %s exists, but its cache settings are unchanged: %w", app, err)
		}
		who := "Servers"
		if s.GetPeople() {
			who = "Servers and people"
		}
		line := cli.Linef("%s can start %s without Conclave for %s, from an encrypted cache.", who, app, span.String(time.Duration(s.GetMaxAgeSeconds())*time.Second))
		if s.GetMaxAgeSeconds() == 0 {
			line = cli.Linef("%s allows no cache. Existing caches are deleted at their next check-in.", app)
		}
		text = append(text, line)
	}
	return text, nil
}
