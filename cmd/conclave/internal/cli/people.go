package cli

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// namesPeople annotates a flag whose values are names of people.
const namesPeople = "names-people"

// NamesPeople applies ChoosePerson to the values of a flag before the command runs.
func NamesPeople(c *cobra.Command, flag string) {
	Must(c.Flags().SetAnnotation(flag, namesPeople, []string{}))
}

func choosePeople(c *cobra.Command) (err error) {
	c.Flags().Visit(func(f *pflag.Flag) {
		if _, ok := f.Annotations[namesPeople]; !ok {
			return
		}
		names, set := []string{f.Value.String()}, func(names []string) error { return f.Value.Set(names[0]) }
		if list, ok := f.Value.(pflag.SliceValue); ok {
			names, set = list.GetSlice(), list.Replace
		}
		for i := 0; i < len(names) && err == nil; i++ {
			err = ChoosePerson(c, &names[i])
		}
		err = cmp.Or(err, set(names))
	})
	return err
}

// ChoosePerson asks who is meant if several people have a name, and replaces the name. In a
// script, with --yes, or if the lookup fails, the name stays, and the server rejects it.
func ChoosePerson(c *cobra.Command, name *string) error {
	if !MayAsk(c) {
		return nil
	}
	found, err := CallRoute(c, "read", "sys/namesakes", &conclavev1.NamesakesRequest{Name: *name}, new(conclavev1.Namesakes))
	if err != nil || len(found.Namesakes) == 0 {
		return nil
	}
	c.PrintErrf("Several people have the name %s:\n", Printable(*name))
	for i, n := range found.Namesakes {
		c.PrintErrf("  %d  %s\n", i+1, Printable(n.Name+" ("+n.Description+")"))
	}
	answer, _ := AskLine(c, fmt.Sprintf("Which one do you mean? [1-%d] ", len(found.Namesakes)))
	n, _ := strconv.Atoi(answer)
	if n < 1 || n > len(found.Namesakes) {
		return errors.New("nobody was selected, and nothing was changed")
	}
	*name = found.Namesakes[n-1].Name
	return nil
}
