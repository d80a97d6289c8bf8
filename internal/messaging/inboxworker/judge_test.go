package inboxworker

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
)

func TestJudge(t *testing.T) {
	t.Parallel()
	at := eventstore.PositionAt
	message := func(previous, position int64) Arrival { return Arrival{Previous: at(previous), Position: at(position)} }
	skip := func(a Arrival) Arrival { a.Skip = true; return a }
	head := func(a Arrival) Arrival { a.Head = true; return a }
	redriven := func(a Arrival) Arrival { a.Redriven = true; return a }
	noRows, firstRow, laterRow := Known{Applied: at(20)}, Known{Applied: at(20), Own: true, Lowest: at(10)}, Known{Applied: at(20), Own: true, Lowest: at(5)}
	blocked := Known{Applied: at(20), Lowest: at(5)}
	for name, c := range map[string]struct {
		message Arrival
		known   Known
		want    Verdict
	}{
		"next message": {message(20, 30), noRows, Apply},
		"next message, predecessor before checkpoint": {message(8, 30), noRows, Apply},
		"duplicate":                                  {message(8, 10), noRows, Drop},
		"duplicate at the checkpoint":                {message(8, 20), noRows, Drop},
		"early":                                      {message(25, 30), noRows, Early},
		"next message of a blocked key":              {message(20, 30), blocked, Join},
		"early message of a blocked key":             {message(25, 30), blocked, Early},
		"duplicate of a blocked key":                 {message(8, 10), blocked, Drop},
		"a head":                                     {head(message(20, 30)), noRows, Apply},
		"a head while a key is blocked":              {head(message(20, 30)), blocked, Apply},
		"an early head":                              {head(message(25, 30)), noRows, Early},
		"an old head":                                {head(message(8, 20)), noRows, Drop},
		"a marker":                                   {skip(message(20, 30)), noRows, Skip},
		"a marker of a blocked key":                  {skip(message(20, 30)), blocked, Skip},
		"an early marker":                            {skip(message(25, 30)), noRows, Early},
		"duplicate marker":                           {skip(message(8, 10)), firstRow, Drop},
		"a marker of an applied message":             {skip(message(8, 10)), noRows, Drop},
		"redriven, first row of its key":             {redriven(message(8, 10)), firstRow, Settle},
		"redriven, later row of its key":             {redriven(message(8, 10)), laterRow, Await},
		"redriven again":                             {redriven(message(8, 10)), noRows, Drop},
		"redriven before its marker":                 {redriven(message(20, 30)), noRows, Early},
		"redriven before its marker and predecessor": {redriven(message(25, 30)), noRows, Early},
		"the message after its marker":               {message(8, 10), firstRow, Settle},
		"the message after its marker, later row":    {message(8, 10), laterRow, Await},
		"discarded":                                  {skip(redriven(message(8, 10))), firstRow, Forget},
		"discarded, later row of its key":            {skip(redriven(message(8, 10))), laterRow, Forget},
		"discarded again":                            {skip(redriven(message(8, 10))), noRows, Drop},
		"discarded before its marker":                {skip(redriven(message(20, 30))), noRows, Early},
	} {
		if got := Judge(c.message, c.known); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
