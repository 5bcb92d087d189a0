// Package shop sends reminders from one of its hosts.
package shop

import (
	"github.com/go-co-op/gocron/v2"
	"github.com/redis/go-redis/v9"
)

// Schedule makes the scheduler of one host.
func Schedule(rdb *redis.Client, when gocron.JobDefinition, remind func(), options ...gocron.JobOption) (gocron.Scheduler, error) {
	locker, err := newRedisLocker(rdb)
	if err != nil {
		return nil, err
	}
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(locker))
	if err != nil {
		return nil, err
	}
	_, err = scheduler.NewJob(when, gocron.NewTask(remind), append(options, gocron.WithName("reminders"))...)
	return scheduler, err
}
