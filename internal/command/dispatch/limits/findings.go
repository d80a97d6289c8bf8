package limits

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/finding"
)

// Findings returns the limits that the shards cannot share, because their bounds differ. g may be nil.
func (g *Group) Findings() (found []finding.Finding) {
	if g == nil {
		return nil
	}
	subjects := map[string]bool{}
	for _, routes := range g.Shards {
		for _, name := range routes.Types() {
			if limit := routes.RouteInfo(name).Limit; limit != nil {
				if linked, types := g.link(limit); !areEqual(linked) {
					subjects[types[0]] = true
				}
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(subjects)) {
		found = append(found, finding.Finding{
			Code: "limit-differs", Subject: name,
			Cause:  fmt.Sprintf("the limit of command %q has different bounds on different shards, so each shard applies its own", name),
			Remedy: "give all shards the same bounds, or accept the finding if each shard has its own quota",
		})
	}
	return found
}

func unreachableFinding(commandType string) finding.Finding {
	return finding.Finding{
		Code: "limit-per-shard", Subject: commandType,
		Cause:  fmt.Sprintf("the shard with the directory is unreachable, so the limit of command %q holds only per shard", commandType),
		Remedy: "bring that shard back",
	}
}

// Trouble returns the reason why a limit holds only per shard at the moment, or "".
func (m *Member) Trouble() string {
	m.group.mu.Lock()
	defer m.group.mu.Unlock()
	for _, s := range m.seats {
		if s.home != s.own && s.home.isUnreachable(time.Now()) {
			return unreachableFinding(s.limiter.types()[0]).Cause
		}
	}
	return ""
}

// running has the members of all groups in this process, to find a limit that is used with unrelated stores. Counting
// for them together would hide the mistake only until a second process runs.
var running sync.Map

// register adds m to running, and reports the limits that it has in common with a dispatcher of an unrelated store.
func (m *Member) register() {
	running.Store(m, nil)
	for _, name := range m.cfg.Routes.Types() {
		if limit := m.cfg.Routes.RouteInfo(name).Limit; limit != nil && typesUnder(m.cfg.Routes, limit)[0] == name && m.isUsedElsewhere(limit) {
			m.host.Report(finding.Finding{
				Code: "limit-per-store", Subject: name,
				Cause:  fmt.Sprintf("the limit of command %q is also used with another store, and each store applies it separately", name),
				Remedy: "divide its bounds between a Limit for each store, or make the stores shards with NewShards",
			})
		}
	}
}

func (m *Member) isUsedElsewhere(limit *stage.Limit) bool {
	for key := range running.Range {
		if other := key.(*Member); len(typesUnder(other.cfg.Routes, limit)) > 0 && other.store() != m.store() {
			return true
		}
	}
	return false
}

func (m *Member) unregister() { running.Delete(m) }

// address identifies a store by the way in which this process connects to it.
type address struct {
	host, database, schema string
	port                   uint16
}

// store returns the address of the store in which the member's keepers meet.
func (m *Member) store() address {
	db := m.cfg.DB
	if m.host.Group != nil {
		_, db = m.group.Directory()
	}
	c := db.Config().ConnConfig
	return address{host: c.Host, port: c.Port, database: c.Database, schema: m.cfg.Table.Schema}
}
