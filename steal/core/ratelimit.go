package core

import "time"

// This file limits the rate at which a job's tasks start across all nodes (Terms.Every). The home node does the
// counting: every attempt, whether started locally or granted, uses up one turn. It grants only tasks that can start at
// once, so a task starts at a peer at about the time of its turn. If the task has to wait anyway, it starts later,
// never earlier, so the number of starts never exceeds the number of turns so far.
//
// The limiter is a token bucket, stored as the time of the next turn (GCRA: ITU-T I.371). Its burst size is
// rateLimitBurst rather than a second or a minute, so that a service that allows five calls per second does not get ten
// at once after a pause.

// rateLimitBurst is how long after its due time a start that the rate limit allows may still be used, so that a late
// step does not lower the rate.
const rateLimitBurst = 20 * time.Millisecond

// allowedByRate returns how many tasks the job's rate limit allows to start now. If it allows none, it requests a Tick
// for the time of the next allowed start.
func (j *job) allowedByRate() uint64 {
	switch every := j.terms.Every; {
	case every <= 0:
		return unlimited
	case j.Now < j.nextStartAt:
		j.ServeOffersAt(j.nextStartAt)
		return 0
	default:
		return uint64((j.Now-max(j.nextStartAt, j.Now-rateLimitBurst))/every) + 1
	}
}

// consumeRateTokens charges the starts of n tasks to the job's rate limit.
func (j *job) consumeRateTokens(n uint64) {
	if every := j.terms.Every; every > 0 {
		j.nextStartAt = max(j.nextStartAt, j.Now-rateLimitBurst) + every*time.Duration(n)
	}
}
