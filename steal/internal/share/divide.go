package share

import (
	"cmp"
	"slices"
)

// A Demand is one party's claim on cores that are divided by weight.
type Demand struct {
	Weight, Demand float64
	FairCores      float64 // the party's share of the cores, as computed by DivideFairly
}

// DivideFairly gives each party its weighted max-min fair part of total: a party that wants less than its share gets
// its demand, and the remaining parties divide the rest.
func DivideFairly(total float64, parties []Demand) {
	var order []*Demand
	weights := 0.0
	for k := range parties {
		if p := &parties[k]; p.Weight > 0 {
			order, weights = append(order, p), weights+p.Weight
		}
	}
	slices.SortStableFunc(order, func(a, b *Demand) int { return cmp.Compare(a.Demand/a.Weight, b.Demand/b.Weight) })
	for _, p := range order {
		p.FairCores = min(p.Demand, total*p.Weight/max(weights, p.Weight))
		total, weights = total-p.FairCores, weights-p.Weight
	}
}
