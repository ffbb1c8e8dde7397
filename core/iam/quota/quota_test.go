package quota

import (
	"fmt"
	"testing"
	"time"
)

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// TestNodesShareABudget lets nodes with unequal demand draw on one budget, and compares what passes
// with what may.
func TestNodesShareABudget(t *testing.T) {
	t.Parallel()
	limit := Limit{Rate: 100, Burst: 100}
	for _, demand := range [][]int{{1000}, {1000, 1000, 1000}, {900, 90, 30}, {60, 60, 60}, {500, 0, 0}} {
		t.Run(fmt.Sprint(demand), func(t *testing.T) {
			const seconds = 20
			nodes, pool, passed := make([]Meter, len(demand)), new(Pool), 0
			for ms := range seconds * 1000 {
				now := start.Add(time.Duration(ms) * time.Millisecond)
				for i := range nodes {
					for range (ms+1)*demand[i]/1000 - ms*demand[i]/1000 {
						if nodes[i].Take(Key{Who: "a"}, limit, 1, now) == 0 {
							passed++
						}
					}
					if ms%200 == 50*i {
						uses := nodes[i].Report(now)
						pool.Merge(fmt.Sprint(i), uses, now)
						nodes[i].Learn(uses, now)
					}
				}
			}
			total := 0
			for _, d := range demand {
				total += d * seconds
			}
			may := min(total, int(limit.Burst+limit.Rate*seconds))
			t.Logf("%d of %d have passed, %d may", passed, total, may)
			if passed < may*9/10 || passed > may*11/10 {
				t.Errorf("%d requests have passed, and %d may", passed, may)
			}
		})
	}
}

func TestWaitIsWhatItTakes(t *testing.T) {
	t.Parallel()
	var m Meter
	limit := Limit{Rate: 2, Burst: 4}
	if wait := m.Take(Key{}, limit, 4, start); wait != 0 {
		t.Fatalf("a full budget lets nothing pass for %v", wait)
	}
	wait := m.Take(Key{}, limit, 1, start)
	if wait != 500*time.Millisecond || m.Take(Key{}, limit, 1, start.Add(wait)) != 0 {
		t.Fatalf("the wait of %v is not what it takes", wait)
	}
	if wait := m.Take(Key{Who: "other"}, limit, 9, start); wait != 0 {
		t.Fatalf("a batch that is larger than the budget never passes: %v", wait)
	}
	limit.Block = time.Minute
	m.Take(Key{}, limit, 4, start)
	m.Take(Key{}, limit, 1, start)
	if wait := m.Take(Key{}, limit, 1, start.Add(30*time.Second)); wait != 30*time.Second {
		t.Fatalf("who is blocked for a minute waits %v after half of it", wait)
	}
}

// Who is blocked at one node and goes to another one is blocked there as soon as the nodes have
// spoken.
func TestABlockCountsOnAllNodes(t *testing.T) {
	t.Parallel()
	nodes, pool, limit, now := make([]Meter, 2), new(Pool), Limit{Rate: 1, Burst: 4, Block: time.Hour}, start
	speak := func() {
		for i := range nodes {
			uses := nodes[i].Report(now)
			pool.Merge(fmt.Sprint(i), uses, now)
			nodes[i].Learn(uses, now)
		}
		pool.Tidy(now)
	}
	for range 5 {
		nodes[0].Take(Key{}, limit, 1, now)
	}
	speak()
	now = now.Add(time.Minute) // the budget is whole again
	nodes[1].Take(Key{}, limit, 1, now)
	speak()
	if wait := nodes[1].Take(Key{}, limit, 1, now); wait != 59*time.Minute {
		t.Errorf("the other node lets a blocked caller wait %v", wait)
	}
}

func TestMemoryIsBounded(t *testing.T) {
	t.Parallel()
	var m Meter
	var talkers Talkers
	for i := range 3 * shards * most {
		who := fmt.Sprint(i)
		m.Take(Key{Who: who}, Limit{Rate: 1, Burst: 10}, 1, start)
		talkers.Add(Talker{ID: who}, 1, 0)
		if i%100 == 0 {
			talkers.Add(Talker{ID: "loud"}, 1, 0)
		}
	}
	for i := range m.shards {
		if n := len(m.shards[i].buckets); n > most {
			t.Fatalf("a shard holds %d budgets", n)
		}
	}
	if top := talkers.Drain(10); len(top) == 0 || top[0].Talker.ID != "loud" {
		t.Fatalf("who makes a hundredth of all requests is not at the top: %v", top)
	}
	m.Report(start.Add(time.Hour))
	m.Report(start.Add(2 * time.Hour))
	for i := range m.shards {
		if n := len(m.shards[i].buckets); n > 0 {
			t.Fatalf("%d idle budgets are not forgotten", n)
		}
	}
}
