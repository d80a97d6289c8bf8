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
	return peak(f, time.Millisecond, func() uint64 { return read("/memory/classes/heap/objects:bytes") })
}

// PeakTotal is like [PeakHeap] for all memory that Go has from the system, with stacks. It samples every 50 ms.
func PeakTotal(f func()) float64 {
	return peak(f, 50*time.Millisecond, func() uint64 {
		return read("/memory/classes/total:bytes") - read("/memory/classes/heap/released:bytes")
	})
}

func read(metric string) uint64 {
	sample := []metrics.Sample{{Name: metric}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func peak(f func(), every time.Duration, bytes func() uint64) float64 {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	var most uint64
	for {
		most = max(most, bytes())
		select {
		case <-done:
			return float64(most) / (1 << 20)
		case <-time.After(every):
		}
	}
}
