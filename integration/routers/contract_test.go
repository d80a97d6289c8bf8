package routers

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// patient lets a read wait as long as the API allows, for a slow machine.
const patient = "wait=30"

// trial is one clause of the contract on one service. ada is a user of a tenant that only this trial uses.
type trial struct {
	*site
	client
	ada headers
}

func TestContract(t *testing.T) {
	t.Parallel()
	for _, s := range []struct {
		name    string
		service service
		client  func(t *testing.T, url string) client
	}{
		{"commandhttp", endpointService, newRESTClient},
		{"chi", chiService, newRESTClient},
		{"Gin", ginService, newRESTClient},
		{"Gin with an adapter", adaptedGinService(requestContext), newRESTClient},
		{"Echo", echoService, newRESTClient},
		{"Huma", humaService, newValidatingClient},
		{"Connect", connectService, newConnectClient},
		{"Connect with gRPC", connectService, newGRPCClient},
	} {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			site := startSite(t, daybook.Config{Tenants: true}, s.service)
			client := s.client(t, serve(t, site.handler))
			for i, clause := range []struct {
				name string
				run  func(*testing.T, trial)
				// events is the number of events that the clause must store.
				events int
			}{
				{"a duplicate gets the first answer", duplicate, 2},
				{"concurrent duplicates take effect once", concurrentDuplicates, 1},
				{"a key serves one request", reusedKey, 1},
				{"a command needs a key", missingKey, 0},
				{"a refusal has its code, also when repeated", refusal, 2},
				{"an invalid command is rejected", invalidCommand, 0},
				{"a request needs credentials", noCredentials, 0},
				{"tenants share no keys or rows", separateTenants, 3},
				{"a client reads its writes", readYourWrites, 2},
				{"a malformed token fails a read", malformedToken, 0},
				{"a retry after an outage takes effect once", outage, 2},
			} {
				t.Run(clause.name, func(t *testing.T) {
					tenant := fmt.Sprint("tenant", i)
					apptest.AddTenant(t, site.app, tenant)
					before := site.events(t)
					clause.run(t, trial{site, client, headers{user: "ada@" + tenant, prefer: patient}})
					if got := site.events(t) - before; got != clause.events {
						t.Errorf("%d events were stored, want %d", got, clause.events)
					}
				})
			}
		})
	}
}

// written requires the success of a command.
func written(t *testing.T, a answer, replayed bool) answer {
	t.Helper()
	if a.status != http.StatusOK || a.token() == "" || a.replayed() != replayed || a.header.Get("Cache-Control") != "no-store" {
		t.Fatalf("got %+v, want a success with a token, replayed: %t", a, replayed)
	}
	return a
}

func wantOrder(t *testing.T, a answer, want Order) {
	t.Helper()
	if a.status != http.StatusOK || a.order != want {
		t.Errorf("got %+v, want the order %+v", a, want)
	}
}

func wantProblem(t *testing.T, a answer, status int, kind string) answer {
	t.Helper()
	if a.status != status || a.kind != kind {
		t.Errorf("got %+v, want %d %s", a, status, kind)
	}
	if seconds, _ := strconv.Atoi(a.header.Get("Retry-After")); status == http.StatusServiceUnavailable && seconds < 1 {
		t.Errorf("got %+v, want a retry time", a)
	}
	return a
}

func duplicate(t *testing.T, c trial) {
	first := written(t, c.place(t, c.ada.withKey("place"), 500), false)
	written(t, c.pay(t, c.ada.withKey("pay"), first.id), false)
	if again := written(t, c.place(t, c.ada.withKey("place"), 500), true); again.id != first.id || first.id == "" {
		t.Errorf("got the IDs %q and %q, want one", first.id, again.id)
	}
	paid := written(t, c.pay(t, c.ada.withKey("pay"), first.id), true)
	wantOrder(t, c.get(t, c.ada.withToken(paid.token()), first.id), Order{Cents: 500, Paid: true})
}

func concurrentDuplicates(t *testing.T, c trial) {
	answers := make([]answer, 12)
	var all sync.WaitGroup
	for i := range answers {
		all.Go(func() { answers[i] = c.place(t, c.ada.withKey("place"), 500) })
	}
	all.Wait()
	firsts := 0
	for _, a := range answers {
		if a.status != http.StatusOK || a.id != answers[0].id {
			t.Errorf("got %+v, want a success with the ID %q", a, answers[0].id)
		}
		if !a.replayed() {
			firsts++
		}
		wantOrder(t, c.get(t, c.ada.withToken(a.token()), a.id), Order{Cents: 500})
	}
	if firsts != 1 {
		t.Errorf("%d answers are not marked as replayed, want 1", firsts)
	}
}

func reusedKey(t *testing.T, c trial) {
	h := c.ada.withKey("one")
	placed := written(t, c.place(t, h, 500), false)
	wantProblem(t, c.place(t, h, 600), 422, "key-used")
	wantProblem(t, c.pay(t, h, placed.id), 422, "key-used")
}

func missingKey(t *testing.T, c trial) {
	wantProblem(t, c.place(t, c.ada, 500), 400, "key-missing")
	wantProblem(t, c.get(t, c.ada, "unknown"), 404, "not-found") // a read needs none, although Connect sends it by POST
}

func refusal(t *testing.T, c trial) {
	placed := written(t, c.place(t, c.ada.withKey("place"), 500), false)
	written(t, c.pay(t, c.ada.withKey("pay"), placed.id), false)
	for _, replayed := range []bool{false, true} {
		a := wantProblem(t, c.pay(t, c.ada.withKey("pay-again"), placed.id), 422, "rule")
		if a.rule != "already_paid" || !strings.Contains(a.text, ErrPaid.Error()) || a.replayed() != replayed {
			t.Errorf("got %+v, want the code and text of ErrPaid, replayed: %t", a, replayed)
		}
	}
}

func invalidCommand(t *testing.T, c trial) {
	if a := wantProblem(t, c.place(t, c.ada.withKey("place"), -1), 422, "rule"); !strings.Contains(a.text, "cents must be positive") {
		t.Errorf("got %+v, want the text of Validate", a)
	}
}

func noCredentials(t *testing.T, c trial) {
	wantProblem(t, c.place(t, headers{key: "place"}, 500), 401, "caller")
	if a := wantProblem(t, c.get(t, headers{}, "unknown"), 401, "caller"); a.header.Get("WWW-Authenticate") != "Bearer" {
		t.Errorf("got %+v, want the headers of the middleware's rejection", a)
	}
}

func separateTenants(t *testing.T, c trial) {
	apptest.AddTenant(t, c.app, "other")
	namesake, colleague := c.ada, c.ada
	namesake.user, colleague.user = "ada@other", strings.Replace(c.ada.user, "ada", "bob", 1)

	own := written(t, c.place(t, c.ada.withKey("place"), 500), false)
	foreign := written(t, c.place(t, namesake.withKey("place"), 500), false)
	shared := written(t, c.place(t, colleague.withKey("place"), 700), false)
	if own.id == foreign.id || own.id == shared.id {
		t.Fatalf("three callers with one key got the IDs %q, %q and %q", own.id, foreign.id, shared.id)
	}
	// With all tokens, a missing row cannot be one that is late.
	tokens := own.token() + "," + foreign.token() + "," + shared.token()
	wantOrder(t, c.get(t, c.ada.withToken(tokens), shared.id), Order{Cents: 700})
	wantOrder(t, c.get(t, namesake.withToken(tokens), foreign.id), Order{Cents: 500})
	wantProblem(t, c.get(t, c.ada.withToken(tokens), foreign.id), 404, "not-found")
	wantProblem(t, c.get(t, namesake.withToken(tokens), own.id), 404, "not-found")
	if a := wantProblem(t, c.pay(t, namesake.withKey("pay"), own.id), 422, "rule"); a.rule != "not_placed" {
		t.Errorf("got %+v, want the rule not_placed", a)
	}
	if a := wantProblem(t, c.place(t, headers{user: "ada@nowhere", key: "place"}, 500), 403, "forbidden"); a.rule != "tenant-unknown" {
		t.Errorf("got %+v, want the rule tenant-unknown", a)
	}
}

func readYourWrites(t *testing.T, c trial) {
	release, err := c.holdView(t.Context())
	check(t, err)
	defer release()
	placed := written(t, c.place(t, c.ada.withKey("place"), 500), false)
	paid := written(t, c.pay(t, c.ada.withKey("pay").withToken(placed.token()), placed.id), false)

	waiting := make(chan answer, 1)
	go func() { waiting <- c.get(t, c.ada.withToken(paid.token()), placed.id) }()
	wantProblem(t, c.get(t, c.ada, placed.id), 404, "not-found") // without the token
	impatient := c.ada.withToken(paid.token())
	impatient.prefer = "wait=0"
	wantProblem(t, c.get(t, impatient, placed.id), 503, "stale")
	release()
	wantOrder(t, <-waiting, Order{Cents: 500, Paid: true})
}

func malformedToken(t *testing.T, c trial) {
	wantProblem(t, c.get(t, c.ada.withToken("nonsense"), "unknown"), 400, "syntax")
}

func outage(t *testing.T, c trial) {
	earlier := written(t, c.place(t, c.ada.withKey("earlier"), 100), false)
	c.proxy.SetDown(true)
	// The problem's kind depends on where the command notices the outage.
	for _, a := range []answer{c.place(t, c.ada.withKey("place"), 500), c.get(t, c.ada, earlier.id)} {
		wantProblem(t, a, 503, a.kind)
		if strings.Contains(a.text, "127.0.0.1") {
			t.Errorf("got %+v, which shows the address of the database", a)
		}
	}
	c.proxy.SetDown(false)

	retry := func(call func() answer) (a answer) {
		livetest.Eventually(t, "the service is available", func() bool {
			a = call()
			return a.status != http.StatusServiceUnavailable
		})
		return a
	}
	place := func() answer { return c.place(t, c.ada.withKey("place"), 500) }
	placed := written(t, retry(place), false)
	if again := written(t, retry(place), true); again.id != placed.id {
		t.Errorf("got the IDs %q and %q, want one", placed.id, again.id)
	}
	wantOrder(t, retry(func() answer { return c.get(t, c.ada.withToken(placed.token()), placed.id) }), Order{Cents: 500})
}
