//go:build accept && linux

package services

import (
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
)

const roundTrip = 400 * time.Millisecond

// BenchmarkStartWithSets reports how many round trips three sets add to a start, as the difference
// of the fastest of five starts over a slow link. Each set refers to another secret.
// The target is at most one round trip.
func BenchmarkStartWithSets(b *testing.B) {
	c := startTeam(b, "plain", "including")
	for i := range 3 {
		set, target := fmt.Sprint("web/set", i), fmt.Sprintf("secret/web/set%d/prod/key", i)
		do(c.Lead, "env init --shared "+set)
		do(c.Lead, "kv put "+target+" --class api-key value="+rand.Text())
		do(c.Lead, fmt.Sprintf("env set --yes --app %s --ref KEY%d=${%s#value}", set, i, target)+prod)
		do(c.Lead, "env include --yes --app web/including "+set+prod)
	}
	link := slowLink(b, c.Cluster.Nodes[0].API())
	fastest := func(service string) time.Duration {
		do(c.Lead, "env set --yes PORT=1 --app web/"+service+prod)
		u, _ := container(c, service, "--name bench --addr "+link)
		return fastestStart(u)
	}
	for b.Loop() {
		b.ReportMetric(float64(fastest("including")-fastest("plain"))/float64(roundTrip), "more-round-trips")
	}
}

// slowLink returns an address whose connections to a target have the round-trip time.
func slowLink(t testing.TB, target string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for from, err := l.Accept(); err == nil; from, err = l.Accept() {
			if to, err := net.Dial("tcp", target); err == nil {
				go delay(from, to)
				go delay(to, from)
			}
		}
	}()
	return l.Addr().String()
}

func delay(from io.Reader, to io.WriteCloser) {
	type packet struct {
		due  time.Time
		data []byte
	}
	packets := make(chan packet, 1024)
	defer close(packets)
	go func() {
		defer to.Close()
		for p := range packets {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.data) // the reader notices a closed connection
		}
	}()
	for {
		data := make([]byte, 32<<10)
		n, err := from.Read(data)
		if err != nil {
			return
		}
		packets <- packet{time.Now().Add(roundTrip / 2), data[:n]}
	}
}

func fastestStart(u *company.User) time.Duration {
	var times []time.Duration
	for range 5 {
		began := time.Now()
		p := u.Start("run", "--", "sh", "-c", "echo started; exec sleep 60")
		p.Await("started")
		times = append(times, time.Since(began))
		p.Stop()
	}
	return slices.Min(times)
}
