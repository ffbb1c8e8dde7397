package audit

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// export holds what the files that were exported from a SIEM say about each node: 56 bytes a line.
type export struct {
	nodes map[string]*exportedNode
	// skipped counts the lines that are no records of a log, such as the test events of a sink.
	skipped int
}

type exportedNode struct {
	entries []entry
	// headers and checkpoints are by the leaves of their lines.
	headers     map[tlog.Hash]header
	checkpoints map[tlog.Hash]*seen
	// altered is the first line that does not match its sum.
	altered *Finding
}

type entry struct {
	n    uint64
	leaf tlog.Hash
	prev link
}

func (e *evidence) readExport(x *export, path string) error {
	number, records := 0, 0
	for line, err := range linesOf(path) {
		if err != nil {
			return fault.Wrap(err, fault.Invalid, "cannot read %s: %v", path, err)
		}
		number++
		line = trimExported(line)
		p, ok := parsePlace(line)
		if !ok {
			x.skipped += min(len(line), 1)
			continue
		}
		records++
		node := x.nodes[p.node]
		if node == nil {
			node = &exportedNode{headers: map[tlog.Hash]header{}, checkpoints: map[tlog.Hash]*seen{}}
			x.nodes[p.node] = node
		}
		leaf := tlog.RecordHash(p.leaf)
		if linkTo(leaf) != p.sum {
			node.altered = cmp.Or(node.altered, &Finding{Record: p.n, Upto: p.n, Reason: "altered or damaged: checksum mismatch", File: filepath.Base(path), Line: number})
			continue
		}
		node.entries = append(node.entries, entry{p.n, leaf, p.prev})
		if h, _, err := parseHeader(line); err == nil {
			node.headers[leaf] = h
		} else if c := e.checkpointIn(line); c != nil {
			node.checkpoints[leaf], c.exported = c, true
		}
	}
	if records == 0 {
		return fault.New(fault.Invalid, "%s has no audit records; export the events of a sink with the native format, unchanged and one per line", path)
	}
	return nil
}

// strand is a run of records that follow from one another.
type strand struct {
	source
	entries []entry
}

func (s *strand) first() uint64 { return s.entries[0].n }
func (s *strand) next() uint64  { return s.first() + uint64(len(s.entries)) }

// maxStrands bounds the work on an export in which many records are missing.
const maxStrands = 64

// strands sorts the records of a node. An intact export has one strand for each log of that name:
// a node may have been replaced, or another cluster may have a node with the same ID.
func (x *exportedNode) strands(node string) (all []*strand) {
	slices.SortFunc(x.entries, func(a, b entry) int { return cmp.Or(cmp.Compare(a.n, b.n), bytes.Compare(a.leaf[:], b.leaf[:])) })
	for _, e := range slices.Compact(x.entries) {
		i := slices.IndexFunc(all, func(s *strand) bool { return s.next() == e.n && linkTo(s.entries[len(s.entries)-1].leaf) == e.prev })
		if i < 0 {
			if i = len(all); i == maxStrands {
				break
			}
			all = append(all, &strand{source: source{node: node}})
		}
		s := all[i]
		s.entries = append(s.entries, e)
		if c := x.checkpoints[e.leaf]; c != nil {
			s.held = append(s.held, holding{c, e.n})
		}
	}
	return all
}

// discontinuity finds two strands that are not known to be different logs.
func discontinuity(all []*strand) *Finding {
	for j, b := range all {
		for _, a := range all[:j] {
			own, other := a.owners(), b.owners()
			shared := slices.ContainsFunc(slices.Collect(maps.Keys(own)), func(o owner) bool { return other[o] })
			switch {
			case len(own) > 0 && len(other) > 0 && !shared:
			case b.first() > a.next():
				return &Finding{Record: a.next(), Upto: b.first() - 1, Reason: "missing from the export"}
			case b.first() == a.next():
				return &Finding{Record: a.next() - 1, Upto: a.next(), Reason: "altered with a recomputed checksum: the hash chain is broken"}
			default:
				return &Finding{Record: b.first(), Upto: b.first(), Reason: "the export has two different records with this number: one was forged, or the node's disk was rolled back"}
			}
		}
	}
	return nil
}

func (e *evidence) verifyExport(x *export, logs []*fileSet) (reports []Report) {
	// The logs may be newer than the export, so their checkpoints do not apply to it.
	checkpoints := slices.DeleteFunc(slices.Clone(e.valid), func(c *seen) bool { return !c.exported })
	for _, name := range slices.Sorted(maps.Keys(x.nodes)) {
		node := x.nodes[name]
		all := node.strands(name)
		if bad := cmp.Or(node.altered, discontinuity(all)); bad != nil {
			reports = append(reports, Report{Node: name, Bad: bad})
			continue
		}
		var sources []*source
		for _, s := range all {
			sources = append(sources, &s.source)
		}
		for _, s := range all {
			claims := e.claimsOn(&s.source, checkpoints, sources)
			r := s.verify(node.headers, claims)
			e.conclude(&r, &s.source, claims)
			// A node that no checkpoint names may have just joined.
			if r.Bad == nil && r.Anchor == nil && len(checkpoints)+len(e.supplied) == 0 {
				r.Bad = &Finding{Record: r.First, Upto: r.Next - 1, Reason: uncovered}
			}
			reports = append(reports, r)
		}
	}
	reports = append(reports, x.absentNodes(e.Nodes, checkpoints, logs)...)
	for i := range reports {
		reports[i].Exported, reports[i].Skipped = true, x.skipped
	}
	return reports
}

// verify compares the strand with the sums of the heads and, from its first header on, with their
// tree hashes.
func (s *strand) verify(headers map[tlog.Hash]header, claims []claim) Report {
	r := Report{Node: s.node, Cluster: s.cluster, First: s.first(), Next: s.next()}
	claims = slices.DeleteFunc(slices.Clone(claims), func(c claim) bool { return c.Size <= r.First })
	var t *tree
	for _, e := range s.entries {
		if h, ok := headers[e.leaf]; ok && t == nil && h.N == e.n {
			t = &tree{size: h.N, edge: slices.Clone(h.Tree)}
		}
		if t != nil {
			t.add(e.leaf)
		}
		for ; len(claims) > 0 && claims[0].Size == e.n+1; claims = claims[1:] {
			if sum := linkTo(e.leaf); string(sum[:]) != claims[0].Last || t != nil && t.root() != claims[0].Root {
				r.Bad = &Finding{Record: min(max(r.Proven, r.First), e.n), Upto: e.n, Reason: mismatch(claims[0].by.Time)}
				return r
			}
			r.Proven = e.n + 1
		}
	}
	if len(claims) > 0 {
		r.Bad = &Finding{Record: r.Next, Upto: claims[len(claims)-1].Size - 1, Reason: "missing from the export; if they were still being delivered, export again"}
	} else if t != nil {
		r.Head = Checkpoint{Cluster: r.Cluster, Node: r.Node, Size: t.size, Root: t.root(), Time: time.Now().UTC()}
	}
	return r
}

// absentNodes reports the selected nodes that have no record in the input. By default, those are
// the nodes that took part in a checkpoint of the export.
func (x *export) absentNodes(selected []string, checkpoints []*seen, logs []*fileSet) (reports []Report) {
	lacks := func(node string) bool {
		return x.nodes[node] == nil && !slices.ContainsFunc(logs, func(l *fileSet) bool { return l.node == node })
	}
	oldest, absent := uint64(math.MaxUint64), map[string]Report{}
	for _, node := range selected {
		if lacks(node) {
			absent[node] = Report{Node: node, Bad: &Finding{Reason: "missing: the input has no record of this node"}}
		}
	}
	for _, c := range checkpoints {
		oldest = min(oldest, c.Sequence)
	}
	for _, c := range checkpoints {
		for _, h := range c.Heads {
			if h.Sequence >= oldest && lacks(h.Node) && (len(selected) == 0 || slices.Contains(selected, h.Node)) {
				reason := fmt.Sprintf("missing from the export, although the node took part in checkpoint %d", h.Sequence)
				absent[h.Node] = Report{Node: h.Node, Cluster: c.Cluster, Bad: &Finding{Upto: max(h.Size, 1) - 1, Reason: reason}}
			}
		}
	}
	for _, node := range slices.Sorted(maps.Keys(absent)) {
		reports = append(reports, absent[node])
	}
	return reports
}
