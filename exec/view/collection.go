package view

import (
	"context"

	"github.com/filchsched/filch/exec/task"
)

type collectionKey struct{}

// WithCollection returns a context for Run. Cancelling ctx then stops the command but does not discard its changes.
// They are collected under the context collection, which should end when they are no longer wanted.
func WithCollection(ctx, collection context.Context) context.Context {
	return context.WithValue(ctx, collectionKey{}, collection)
}

// Collection returns the context under which to collect the changes of a command that ran under ctx and ended in the
// given state. It returns false if the changes are not wanted.
func Collection(ctx context.Context, state task.State) (context.Context, bool) {
	collection, ok := ctx.Value(collectionKey{}).(context.Context)
	if !ok {
		return ctx, state != task.Cancelled
	}
	return collection, state != task.Cancelled || ctx.Err() != nil && collection.Err() == nil
}
