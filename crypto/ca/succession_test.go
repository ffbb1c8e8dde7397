package ca

import (
	"crypto/x509"
	"slices"
	"testing"
	"time"
)

// successors are authorities of one cluster, each certified by the one before.
type successors struct {
	testing.TB
	all    []*Authority
	former []Former
}

func newSuccessors(t testing.TB, n int) *successors {
	s := &successors{TB: t, all: []*Authority{authority(t)}}
	for range n - 1 {
		last := s.all[len(s.all)-1]
		next, proof, err := last.Next(now)
		if err != nil {
			t.Fatal(err)
		}
		s.all, s.former = append(s.all, next), append(s.former, Former{Certificate: last.Certificate(), Successor: proof, Ended: true})
	}
	return s
}

// chain is what a node shows that has heard of the authorities up to the one numbered known, and
// has its certificate of the one numbered signer.
func (s *successors) chain(signer, known int, ended bool) []*x509.Certificate {
	s.Helper()
	leaf, _ := issue(s, s.all[signer], Terms{Subject: n1, Now: now, TTL: time.Hour})
	former := slices.Clone(s.former[:known])
	if known > 0 {
		former[known-1].Ended = ended
	}
	chain := []*x509.Certificate{leaf}
	for _, der := range (&Succession{Current: s.all[known].certificate, Former: former}).Shown() {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			s.Fatal(err)
		}
		chain = append(chain, c)
	}
	return chain
}

func (s *successors) trust(numbers ...int) *Trust {
	var all []*x509.Certificate
	for _, n := range numbers {
		all = append(all, s.all[n].certificate)
	}
	return NewTrust(all...)
}

func TestTrustFollows(t *testing.T) {
	t.Parallel()
	s := newSuccessors(t, 3)
	for name, tt := range map[string]struct {
		trust []int
		chain []*x509.Certificate
		next  []int // none: refused
	}{
		"nothing has happened":                  {[]int{0}, s.chain(0, 0, false), []int{0}},
		"the node has not renewed":              {[]int{0}, s.chain(0, 1, false), []int{0, 1}},
		"the node has renewed":                  {[]int{0}, s.chain(1, 1, false), []int{0, 1}},
		"the node has not heard of it":          {[]int{0, 1}, s.chain(0, 0, false), []int{0, 1}},
		"the first has ended":                   {[]int{0, 1}, s.chain(1, 1, true), []int{1}},
		"away during all of it":                 {[]int{0}, s.chain(1, 1, true), []int{1}},
		"away during two changes":               {[]int{0}, s.chain(2, 2, true), []int{2}},
		"away during one, the next has begun":   {[]int{0}, s.chain(2, 2, false), []int{1, 2}},
		"a certificate of before, after all":    {[]int{1}, s.chain(0, 1, true), nil},
		"a certificate of before, node behind":  {[]int{1}, s.chain(0, 0, false), nil},
		"an authority that was never certified": {[]int{0}, newSuccessors(t, 2).chain(1, 1, false), nil},
	} {
		who, next, err := s.trust(tt.trust...).Verify(tt.chain, now)
		if tt.next == nil {
			if err == nil {
				t.Errorf("%s: taken for %v", name, who)
			}
			continue
		}
		if err != nil || who != n1 || !next.Is(s.trust(tt.next...).Authorities()) {
			t.Errorf("%s: %v, %d authorities, %v", name, who, len(next.Authorities()), err)
		}
	}
}

// Programs that know nothing of Conclave and trust the first authority alone go on.
func TestPlainTLSFollows(t *testing.T) {
	t.Parallel()
	s := newSuccessors(t, 3)
	for _, chain := range [][]*x509.Certificate{s.chain(1, 1, false), s.chain(1, 1, true), s.chain(2, 2, true)} {
		between := x509.NewCertPool()
		for _, c := range chain[1:] {
			between.AddCert(c)
		}
		if _, err := chain[0].Verify(x509.VerifyOptions{Roots: pool(s.all[0]), Intermediates: between, CurrentTime: now}); err != nil {
			t.Error(err)
		}
	}
}

// What somebody shows who has the key of no authority changes nobody's trust.
func TestForgedProofs(t *testing.T) {
	t.Parallel()
	s, evil := newSuccessors(t, 2), newSuccessors(t, 2)
	chain := slices.Concat(s.chain(1, 1, false), evil.chain(1, 1, false)[1:])
	_, next, err := s.trust(0).Verify(chain, now)
	if err != nil || !next.Is(s.trust(0, 1).Authorities()) {
		t.Errorf("%d authorities are trusted, %v", len(next.Authorities()), err)
	}
	chain = slices.Concat(evil.chain(1, 1, false)[:1], s.chain(1, 1, false)[1:])
	if _, _, err := s.trust(0).Verify(chain, now); err == nil {
		t.Error("a certificate of another authority counts beside true proofs")
	}
}
