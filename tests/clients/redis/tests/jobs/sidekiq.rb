# For bench/all: with REDIS_URL and JOBS, `sidekiq -r ./sidekiq.rb` runs jobs while it adds them, and prints their rate.

TOTAL = Integer(ENV.fetch("JOBS"))
FINISHED = Thread::Queue.new

class EmptyJob
  include Sidekiq::Worker
  def perform(_text) = FINISHED << true
end

Redis.silence_deprecations = true
Sidekiq.logger.level = Logger::ERROR
Sidekiq.on(:startup) do
  began = Time.now
  4.times { Thread.new { (TOTAL / 4).times { EmptyJob.perform_async("x" * 100) } } }
  Thread.new do
    (TOTAL / 4 * 4).times { FINISHED.pop }
    puts (TOTAL / (Time.now - began)).round
    $stdout.flush
    exit!(true)
  end
end
