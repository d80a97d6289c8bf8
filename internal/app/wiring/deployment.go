package wiring

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Deployed returns the versions of [Program.Projections].
func (w *Program) Deployed() (refs versions.Deployed) {
	for _, p := range w.Projections() {
		refs = append(refs, registry.Ref(p.ConsumerRef()))
	}
	return refs
}

// Exclusive returns the registrations that only one shard can have, each with the remedy for a second one.
// headTopics is Config.Relay.HeadTopics.
func (w *Program) Exclusive(headTopics []string) map[string]string {
	things := map[string]string{}
	for _, topic := range headTopics {
		if w.Publishes {
			things[fmt.Sprintf("topic %q", topic)] = `a topic carries the messages of one store, so put "{shard}" in its name in Config.Relay.HeadTopics`
		}
	}
	for _, route := range w.Routes {
		things[fmt.Sprintf("topic %q", route.Topic)] = "a topic carries the messages of one store, so put App.Shard() in its name"
	}
	for _, s := range w.ProjectionTopics {
		things[fmt.Sprintf("topic %q", s.Config.Topic)] = "a topic carries the messages of one store, so put App.Shard() in its name"
	}
	if w.CommandTopic != nil {
		things["a subscription to commands"] = "remove it, so that each shard reads its own commands from its outbox"
	}
	for _, in := range w.InboxConfigs {
		things[fmt.Sprintf("an inbox for topic %q", in.Topic)] = "register it for one App.Shard(), and let its handler call Shards.Send with a key"
	}
	for _, job := range w.Jobs {
		if job.Tenants == nil && !job.EveryTenant {
			things[fmt.Sprintf("job %q", job.Name)] = "set EveryTenant, register it for one App.Shard(), or put that in its name to run it on each"
		}
	}
	return things
}
