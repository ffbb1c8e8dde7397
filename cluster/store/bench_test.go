//go:build linux

package store

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// spent returns the CPU time of this process, its calls of write, and the bytes that it has sent to
// the disk.
func spent(b *testing.B) (cpu time.Duration, calls, bytes int64) {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	text, err := os.ReadFile("/proc/self/io")
	if err != nil {
		b.Skip("needs /proc/self/io:", err)
	}
	for line := range strings.Lines(string(text)) {
		_, _ = fmt.Sscanf(line, "syscw: %d", &calls)
		_, _ = fmt.Sscanf(line, "write_bytes: %d", &bytes)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()), calls, bytes
}

// BenchmarkStoreLog stores one entry at a time: that of one write, and that of 16 writes. The CPU
// includes the move into bolt.
func BenchmarkStoreLog(b *testing.B) {
	for _, size := range []int{700, 16 * 700} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			s, err := Open(Options{Path: filepath.Join(b.TempDir(), "raft.db")})
			if err != nil {
				b.Fatal(err)
			}
			defer s.Close()
			data, index := make([]byte, size), uint64(0)
			store := func() time.Duration {
				index++
				start := time.Now()
				if err := s.StoreLog(&raft.Log{Index: index, Term: 1, Data: data, AppendedAt: start}); err != nil {
					b.Fatal(err)
				}
				return time.Since(start)
			}
			store()
			var took []time.Duration
			cpu, calls, bytes := spent(b)
			for b.Loop() {
				took = append(took, store())
			}
			cpu2, calls2, bytes2 := spent(b)
			slices.Sort(took)
			n := float64(len(took))
			b.ReportMetric(float64((cpu2-cpu).Microseconds())/n, "cpu-µs/op")
			b.ReportMetric(float64(calls2-calls)/n, "writes/op")
			b.ReportMetric(float64(bytes2-bytes)/n/1024, "disk-KiB/op")
			b.ReportMetric(float64(took[len(took)/2].Microseconds()), "p50-µs")
			b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "p99-µs")
		})
	}
}
