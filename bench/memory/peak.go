// Package memory measures the memory that a function needs.
package memory

import (
	"runtime"
	"runtime/metrics"
	"time"
)

// PeakHeap samples the heap every millisecond while f runs, garbage included, and returns its maximum in MiB.
func PeakHeap(f func()) float64 {
	runtime.GC()
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	var peak uint64
	for {
		metrics.Read(sample)
		peak = max(peak, sample[0].Value.Uint64())
		select {
		case <-done:
			return float64(peak) / (1 << 20)
		case <-time.After(time.Millisecond):
		}
	}
}
