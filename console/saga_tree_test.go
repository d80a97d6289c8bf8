package console

import (
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/saga/admin"
)

func refusedChild() sagaView {
	return newSagaView(admin.Explanation{
		Kind: "process", Order: []string{"seller"}, ChildOrder: map[string][]string{"seller:acme": {"label:acme"}},
		Now: []admin.StepInfo{{Name: "seller", Kind: "each", State: "waiting"}},
		Other: []admin.StepInfo{
			{
				Name: "seller:acme", Kind: "child", State: "undone", Parent: "seller", Of: "seller", Item: "acme",
				LeftOut: "refused", Text: "refused at label:acme",
			},
			{Name: "label:acme", State: "refused", Parent: "seller:acme", Text: "refused: nobody lives at 7 Elm Street"},
		},
	})
}

// hideSagaErrors replaces texts in the lists of the explanation, after the view was made.
func TestTreeShowsNoHiddenError(t *testing.T) {
	v := refusedChild()
	v.Other[1].Text = "refused: " + hiddenError
	if tree := fmt.Sprint(v.Tree(false)); strings.Contains(tree, "Elm Street") || !strings.Contains(tree, hiddenError) {
		t.Errorf("got the tree %s", tree)
	}
}

func TestTreeFoldsAChildThatWasLeftOut(t *testing.T) {
	v := refusedChild()
	child := v.Tree(true).Nodes[0].Nodes[0]
	if child.Open || child.Key != "acme" || child.State != leftOut || child.Text != "refused at label:acme" || len(v.ItemTables()) > 0 {
		t.Errorf("got the child %+v, and the tables %+v", child, v.ItemTables())
	}
}
