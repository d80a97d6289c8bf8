package delivery

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// For 10 ticks, a producer offers 50 entries per tick and a consumer reads 20.
func TestBufferCapacity(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name             string
		capacity         int
		sent, peak, left int
	}{
		{"capacity 40", 40, 220, 40, 20},
		{"no bound", 1000, 500, 320, 300},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			b := newBuffer(c.capacity, noSize[int])
			r := b.reader()
			batch := make([]int, 20)
			sent, peak, done := 0, 0, 0
			for range 10 {
				for range 50 {
					if !b.tryPut(sent) {
						break
					}
					sent++
				}
				peak = max(peak, b.count())
				n, overrun := r.take(batch)
				if overrun {
					t.Fatal("the only reader was overrun")
				}
				for i, got := range batch[:n] {
					if got != done+i {
						t.Fatalf("want entry %d, got %d", done+i, got)
					}
				}
				done += n
			}
			if left := b.count(); sent != c.sent || peak != c.peak || left != c.left || done != 200 {
				t.Errorf("sent %d, peak %d, left %d, done %d; want sent %d, peak %d, left %d, done 200", sent, peak, left, done, c.sent, c.peak, c.left)
			}
		})
	}
}

func TestBufferBlocksWriterWhenFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBuffer(2, noSize[int])
		r := b.reader()
		put := make(chan error)
		go func() {
			for i := range 3 {
				put <- b.put(t.Context(), i)
			}
		}()
		<-put
		<-put
		synctest.Wait()
		select {
		case err := <-put:
			t.Fatalf("put into a full buffer returned %v, want it to block", err)
		default:
		}
		if n, overrun := r.take(make([]int, 1)); n != 1 || overrun {
			t.Fatalf("got %d entries, overrun %v; want 1, false", n, overrun)
		}
		if err := <-put; err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := b.put(ctx, 9); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("put into a full buffer: got %v, want DeadlineExceeded", err)
		}
		batch := make([]int, 9)
		if n, _ := r.take(batch); !slices.Equal(batch[:n], []int{1, 2}) {
			t.Errorf("got %v, want [1 2] without the canceled entry", batch[:n])
		}
	})
}

// A stalled reader never delays a fast one, and the fast reader still receives batches.
func TestBufferOverrunsTheSlowReader(t *testing.T) {
	t.Parallel()
	b := newBuffer(8, noSize[int])
	fast, slow := b.reader(), b.reader()
	batch := make([]int, 8)
	if !b.tryPut(0) {
		t.Fatal("an empty buffer is full")
	}
	if n, _ := slow.take(batch); n != 1 {
		t.Fatal("the slow reader got no entry")
	}
	got, batches := []int(nil), 0
	for i := 1; i < 80; {
		for i < 80 && b.tryPut(i) {
			i++
		}
		n, overrun := fast.take(batch)
		if n == 0 || overrun {
			t.Fatalf("after %v the fast reader got %d, overrun %v", got, n, overrun)
		}
		got, batches = append(got, batch[:n]...), batches+1
	}
	for i, n := range got {
		if n != i {
			t.Fatalf("the fast reader got %v, want consecutive entries", got)
		}
	}
	if len(got) != 80 || batches > 41 {
		t.Errorf("the fast reader got %d entries in %d batches, want 80 in at most 41", len(got), batches)
	}
	n, overrun := slow.take(batch)
	if want := 80 - b.count(); !overrun || n == 0 || batch[0] != 80-n || n > 8 {
		t.Errorf("the slow reader got %v, overrun %v, want the newest, from %d on", batch[:n], overrun, want)
	}
	if n, overrun := slow.take(batch); n != 0 || overrun {
		t.Errorf("second read: got %d entries, overrun %v; want 0, false", n, overrun)
	}
	if b.count() != 0 {
		t.Errorf("%d entries are retained after all readers read them", b.count())
	}
}

func TestBufferReadersOpenAndClose(t *testing.T) {
	t.Parallel()
	b := newBuffer(4, noSize[int])
	for i := range 10 { // without readers, the oldest entries are evicted
		if !b.tryPut(i) {
			t.Fatal("a buffer without readers was full")
		}
	}
	batch := make([]int, 9)
	first, second := b.reader(), b.reader()
	if n, overrun := first.take(batch); overrun || !slices.Equal(batch[:n], []int{6, 7, 8, 9}) {
		t.Errorf("a new reader got %v, overrun %v", batch[:n], overrun)
	}
	if b.count() != 4 {
		t.Errorf("got %d retained entries, want 4 for the second reader", b.count())
	}
	second.close()
	second.close()
	if n, _ := second.take(batch); b.count() != 0 || n != 0 {
		t.Errorf("after the second reader closed: %d entries retained and %d read, want none", b.count(), n)
	}
	for i := range 4 {
		b.tryPut(i)
	}
	if b.tryPut(4) {
		t.Error("a full buffer accepted an entry")
	}
	first.close()
	if !b.tryPut(4) || b.count() != 4 {
		t.Error("the buffer still blocks after its last reader closed")
	}
}

// A blocked put returns when a reader makes room or the buffer is closed.
func TestBufferWakesBlockedWriter(t *testing.T) {
	t.Parallel()
	for name, act := range map[string]func(b *buffer[int], slow *reader[int]){
		"reader closes":               func(_ *buffer[int], slow *reader[int]) { slow.close() },
		"reader reads":                func(_ *buffer[int], slow *reader[int]) { slow.take(make([]int, 1)) },
		"new reader reads everything": func(b *buffer[int], _ *reader[int]) { b.reader().take(make([]int, 9)) },
		"buffer closes":               func(b *buffer[int], _ *reader[int]) { b.close() },
		"buffer closes twice":         func(b *buffer[int], _ *reader[int]) { b.close(); b.close() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b := newBuffer(1, noSize[int])
				slow := b.reader()
				b.tryPut(1)
				put := make(chan error, 1)
				go func() { put <- b.put(t.Context(), 2) }()
				synctest.Wait()
				act(b, slow)
				if err := <-put; err != nil && !errors.Is(err, errBufferClosed) {
					t.Error(err)
				}
			})
		})
	}
}

func TestBufferClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBuffer(2, noSize[int])
		r, idle := b.reader(), b.reader()
		b.tryPut(7)
		idle.take(make([]int, 1))
		ended := make(chan error, 1)
		go func() {
			_, _, err := idle.next(t.Context(), make([]int, 1))
			ended <- err
		}()
		synctest.Wait()
		b.close()
		if err := <-ended; !errors.Is(err, errBufferClosed) {
			t.Errorf("blocked reader: got %v, want errBufferClosed", err)
		}
		if err := b.put(t.Context(), 8); !errors.Is(err, errBufferClosed) || b.tryPut(8) {
			t.Errorf("put into a closed buffer: %v", err)
		}
		batch := make([]int, 2)
		if n, _, err := r.next(t.Context(), batch); err != nil || n != 1 || batch[0] != 7 {
			t.Errorf("read after close: got %d entries, %v; want the remaining entry", n, err)
		}
		if _, _, err := r.next(t.Context(), batch); !errors.Is(err, errBufferClosed) {
			t.Errorf("read at the end: got %v, want errBufferClosed", err)
		}
		r = newBuffer(2, noSize[int]).reader()
		r.close()
		if _, _, err := r.next(t.Context(), batch); !errors.Is(err, errBufferClosed) {
			t.Errorf("closed reader: got %v, want errBufferClosed", err)
		}
	})
}

func TestBufferNextEndsWithItsContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBuffer(1, noSize[int])
		r := b.reader()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, _, err := r.next(ctx, make([]int, 1)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("empty buffer: got %v, want DeadlineExceeded", err)
		}
		b.tryPut(3)
		if n, _, err := r.next(ctx, make([]int, 1)); n != 1 || err != nil {
			t.Errorf("read with an expired context: got %d entries, %v; want the available entry", n, err)
		}
	})
}

// Only unread entries stay in memory.
func TestBufferRetainsNothing(t *testing.T) {
	t.Parallel()
	b := newBuffer(64, noSize[*int])
	r := b.reader()
	batch := make([]*int, 50)
	most, all := 0, testscale.N(1_000_000)
	for sent, read := 0, 0; read < all; {
		for sent < all && b.tryPut(new(int)) {
			sent++
		}
		n, _ := r.take(batch)
		read += n
		retained := 0
		for _, p := range b.ring {
			if p != nil {
				retained++
			}
		}
		if retained != b.count() || len(b.ring) != 64 {
			t.Fatalf("%d of %d slots hold an entry, want %d", retained, len(b.ring), b.count())
		}
		most = max(most, retained)
	}
	if most != 14 || b.count() != 0 {
		t.Errorf("retained at most %d entries after a read and %d at the end, want 14 and 0", most, b.count())
	}
}

// In any sequence of operations, a reader receives entries in order and every gap is reported as an overrun.
func TestBufferProperty(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		capacity := rapid.IntRange(1, 9).Draw(t, "credit")
		b := newBuffer(capacity, noSize[int])
		type trackedReader struct {
			*reader[int]
			next int
		}
		var readers []*trackedReader
		sent := 0
		choose := func() *trackedReader { return readers[rapid.IntRange(0, len(readers)-1).Draw(t, "reader")] }
		t.Repeat(map[string]func(*rapid.T){
			"put": func(t *rapid.T) {
				caughtUp := slices.ContainsFunc(readers, func(p *trackedReader) bool { return p.next == sent })
				want := b.count() < capacity || len(readers) == 0 || caughtUp
				if got := b.tryPut(sent); got != want {
					t.Fatalf("tryPut = %v, want %v", got, want)
				} else if got {
					sent++
				}
			},
			"join": func(*rapid.T) {
				p := &trackedReader{reader: b.reader(), next: sent - b.count()}
				readers = append(readers, p)
			},
			"leave": func(t *rapid.T) {
				if len(readers) == 0 {
					return
				}
				p := choose()
				p.close()
				readers = slices.DeleteFunc(readers, func(o *trackedReader) bool { return o == p })
			},
			"take": func(t *rapid.T) {
				if len(readers) == 0 {
					return
				}
				p := choose()
				batch := make([]int, rapid.IntRange(1, 5).Draw(t, "size"))
				n, overrun := p.take(batch)
				if n == 0 && p.next != sent {
					t.Fatalf("got no entries after reading %d of %d", p.next, sent)
				}
				if n > 0 && overrun != (batch[0] != p.next) {
					t.Fatalf("got %v after %d, overrun %v", batch[:n], p.next, overrun)
				}
				for i := range n {
					if i > 0 && batch[i] != batch[i-1]+1 {
						t.Fatalf("got %v, want consecutive entries", batch[:n])
					}
					p.next = batch[i] + 1
				}
			},
			"": func(t *rapid.T) {
				if b.count() > capacity {
					t.Fatalf("the buffer holds %d entries, more than its capacity %d", b.count(), capacity)
				}
			},
		})
	})
}

// Two writers and readers of different speeds, some of which reconnect, neither race nor deadlock.
func TestBufferConcurrent(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	b := newBuffer(16, noSize[int])
	var receivers, readers sync.WaitGroup
	const each = 20_000
	keeper := b.reader() // stays attached until the buffer is closed
	for range 2 {
		receivers.Go(func() {
			for i := range each {
				if err := b.put(ctx, i); err != nil {
					t.Errorf("put %d: %v", i, err)
					return
				}
			}
		})
	}
	for size := 1; size <= 4; size++ {
		readers.Go(func() {
			batch := make([]int, size)
			random := rand.New(rand.NewPCG(1, uint64(size)))
			for r := b.reader(); ; {
				if _, _, err := r.next(ctx, batch); err != nil {
					if !errors.Is(err, errBufferClosed) {
						t.Error(err)
					}
					r.close()
					return
				}
				if size > 2 && random.IntN(50) == 0 {
					r.close()
					r = b.reader()
				}
			}
		})
	}
	readers.Go(func() {
		batch, got := make([]int, 16), 0
		for {
			n, _, err := keeper.next(ctx, batch)
			got += n
			if err != nil {
				if got == 0 {
					t.Error("a reader got nothing")
				}
				return
			}
		}
	})
	receivers.Wait()
	b.close()
	readers.Wait()
	if ctx.Err() != nil {
		t.Error("timed out")
	}
}

// count returns how many entries the buffer holds.
func (b *buffer[T]) count() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return int(b.next - b.first)
}

func (r *reader[T]) take(batch []T) (n int, overrun bool) {
	n, overrun, _ = r.poll(batch)
	return n, overrun
}

func noSize[T any](*T) int { return 0 }
