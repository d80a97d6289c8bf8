package consumer

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestBulksShareOneBudget(t *testing.T) {
	t.Parallel()
	const allowed = 16 << 20
	budget := &bulkBudget{groupLimit: 4 * allowed}
	large, small := budget.join(), budget.join()
	for _, step := range []struct {
		name  string
		share *bulkShare
		size  int
		full  bool
	}{
		{"one may use what the other leaves", large, allowed - 10, false},
		{"a small one continues beside a stalled one", small, 100, false},
		{"up to an equal share", small, allowed / 2, true},
		{"a large one must be written", large, allowed - 10, true},
	} {
		if got := step.share.resize(step.size); got != step.full {
			t.Errorf("%s: full is %t, want %t", step.name, got, step.full)
		}
	}
	large.leave()
	if small.resize(allowed-1) || !small.resize(allowed) {
		t.Error("the last one does not get exactly the whole budget")
	}
}

func TestBulkMemoryFollowsTheLimitOfTheProcess(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	for _, c := range []struct{ limit, live, want int64 }{
		{math.MaxInt64, 9000 * mib, BulkMemory},
		{512 * mib, 10 * mib, 128 * mib},
		{512 * mib, 300 * mib, 32 * mib},
		{64 * mib, 40 * mib, 16 * mib},
	} {
		if got := allowedBulkMemory(c.limit, c.live); got != c.want {
			t.Errorf("with the limit %d and %d live bytes: got %d, want %d", c.limit, c.live, got, c.want)
		}
	}
}

func TestControlGroupLimit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"another system": {nil, math.MaxInt64},
		"no limit":       {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "max\n"}, math.MaxInt64},
		"a container":    {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "500\n"}, 500},
		"a parent": {map[string]string{
			"proc/self/cgroup": "0::/shop.slice/web\n", "sys/fs/cgroup/shop.slice/web/memory.max": "900\n", "sys/fs/cgroup/shop.slice/memory.max": "700\n",
		}, 700},
		"version 1": {map[string]string{
			"proc/self/cgroup": "5:cpu,cpuacct:/docker/a\n4:memory:/docker/a\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": "300\n",
		}, 300},
	} {
		root := fstest.MapFS{}
		for file, text := range c.files {
			root[file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := controlGroupLimit(root); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
