package journal

import (
	"fmt"
	"math/big"
	"strings"

	"golang.org/x/text/unicode/norm"
)

// checkCommodities refuses misspelled commodities, which would otherwise pass as an exchange.
func checkCommodities(e Entry) error {
	refuse := func(p Posting, fault string) error {
		return &RuleError{Rule: RuleCommodity, Line: p.Line, Field: "commodity", Value: show(p.Commodity),
			Detail: fmt.Sprintf("the commodity \"%s\" %s", show(p.Commodity), fault),
			Remedy: "spell a commodity the same way everywhere, without space around it"}
	}
	exact, folded := commoditySums{}, commoditySums{}
	for _, p := range e.Postings {
		if strings.TrimSpace(p.Commodity) != p.Commodity {
			return refuse(p, "has space around it")
		}
		exact.add(p.Commodity, p)
		folded.add(foldCommodity(p.Commodity), p)
	}
	// Similar names at a rate other than 1:1 are a real exchange, such as GBp for GBP.
	for _, p := range e.Postings {
		if exact[p.Commodity].Sign() != 0 && folded[foldCommodity(p.Commodity)].Sign() == 0 {
			return refuse(p, "is spelled differently in another posting of the entry")
		}
	}
	return nil
}

func foldCommodity(name string) string {
	return strings.TrimSuffix(strings.ToLower(norm.NFKC.String(name)), ".")
}

// commoditySums totals the postings by commodity, in the units of toUnits.
type commoditySums map[string]*big.Int

func (s commoditySums) add(name string, p Posting) {
	if s[name] == nil {
		s[name] = new(big.Int)
	}
	s[name].Add(s[name], toUnits(p.Amount))
}
