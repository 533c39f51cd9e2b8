package control

import (
	"context"
	"time"
)

func (fake) Failures(context.Context) (HomeFailures, error)             { return HomeFailures{}, nil }
func (fake) History(context.Context, HistoryQuery) (History, error)     { return History{}, nil }
func (fake) Usage(context.Context, time.Time, time.Time) (Usage, error) { return Usage{}, nil }
func (fake) Roster() ([]Acquaintance, []LostNode)                       { return nil, nil }
