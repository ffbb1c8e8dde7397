package copies_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster/copies"
)

// member is the processes of one member, as one node sees them.
type member struct {
	*copies.Registry
	// address is the recorded one, and recorded is the process there, or 0.
	address  string
	recorded byte
	open     map[byte]bool
}

func newMember() *member {
	m := &member{address: "recorded", open: map[byte]bool{}}
	m.Registry = copies.New(func(string) string { return m.address }, func(context.Context, string, string) (copies.Process, error) {
		if m.recorded == 0 {
			return copies.Process{}, errors.New("connection refused")
		}
		return copies.Process{m.recorded}, nil
	})
	return m
}

// connects reports whether a connection of a process is admitted.
func (m *member) connects(process byte, origin string) bool {
	m.open[process] = true
	err := m.Admit(context.Background(), &copies.Connection{
		Member: "n3.1", Process: copies.Process{process}, Origin: origin,
		Established: func() bool { return m.open[process] }, Close: func() { m.open[process] = false },
	})
	m.open[process] = err == nil
	return err == nil
}

func TestCopyIsRejectedBeforeTheOriginalConnects(t *testing.T) {
	t.Parallel()
	m := newMember()
	m.recorded = 1
	if m.connects(2, "copy") || !m.connects(1, "original") {
		t.Error("the copy takes precedence")
	}
	if got, want := m.Duplicates(), []copies.Duplicate{{Member: "n3.1", Kept: "recorded", Rejected: "copy"}}; !slices.Equal(got, want) {
		t.Errorf("the duplicates are %v", got)
	}
}

// After a power failure, the connections of the earlier process still seem to be established.
func TestRestartedNodeReplacesItsConnections(t *testing.T) {
	t.Parallel()
	m := newMember()
	for m.recorded = 1; m.recorded <= 2; m.recorded++ {
		if !m.connects(m.recorded, "original") {
			t.Errorf("process %d is rejected", m.recorded)
		}
	}
	if m.open[1] || len(m.Duplicates()) > 0 {
		t.Errorf("the old connection is open: %v; the duplicates are %v", m.open[1], m.Duplicates())
	}
}

// While a node was down, any process with its disk took its place.
func TestNoClaimReplacesTheRecordedAddress(t *testing.T) {
	t.Parallel()
	for claim, want := range map[string][]copies.Move{"": nil, "recorded": nil, "new": {{Member: "n3.1", From: "recorded", To: "new"}}} {
		m := newMember()
		if m.Admit(t.Context(), &copies.Connection{Member: "n3.1", Process: copies.Process{1}, Address: claim}) == nil {
			t.Errorf("a process that claims the address %q is admitted", claim)
		}
		if got := m.Moves(); !slices.Equal(got, want) || len(m.Duplicates()) > 0 {
			t.Errorf("after the claim %q, the moves are %v and the duplicates %v", claim, got, m.Duplicates())
		}
	}
}

func TestNewRecordAppliesToOpenConnections(t *testing.T) {
	t.Parallel()
	for _, before := range []string{"", "former"} {
		for _, responding := range []byte{0, 1, 2} {
			m := newMember()
			m.address, m.recorded = before, 1
			if !m.connects(1, "first") {
				t.Fatal("the first process is rejected")
			}
			m.address, m.recorded = "recorded", responding
			m.Review(t.Context())
			if m.open[1] != (responding == 1) || m.IsAt("n3.1", "recorded") != (responding != 0) {
				t.Errorf("the record was %q, process %d responds, and the connection of the first is open: %t", before, responding, m.open[1])
			}
		}
	}
}

func TestFirstProcessStaysWithoutARecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMember()
		m.address = ""
		if !m.connects(1, "first") || m.connects(2, "second") {
			t.Fatal("the second process takes precedence")
		}
		if got := m.Duplicates(); len(got) > 0 {
			t.Errorf("the first process may have lost power, and the duplicates are %v", got)
		}
		time.Sleep(20 * time.Second)
		if m.connects(2, "second") || len(m.Duplicates()) != 1 {
			t.Errorf("both processes still run, and the duplicates are %v", m.Duplicates())
		}
		m.open[1] = false
		time.Sleep(2 * time.Second)
		if !m.connects(2, "second") || len(m.Duplicates()) > 0 {
			t.Errorf("the first process has stopped, and the duplicates are %v", m.Duplicates())
		}
	})
}
