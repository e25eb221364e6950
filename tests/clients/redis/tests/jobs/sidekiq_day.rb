# Sidekiq's producer and worker for the bad day. ../bad_day/libraries.py describes the calls.

exec("sidekiq", "--concurrency", "8", "--require", __FILE__) if ARGV == ["work"]

require "json"
require "sidekiq"
require "sidekiq/api"
require "socket"

Redis.silence_deprecations = true
Sidekiq.logger = Sidekiq::Logger.new($stderr, level: Logger::ERROR)
Sidekiq.options[:poll_interval_average] = 0.5
Sidekiq.redis = {
  url: "redis://mymaster",
  sentinels: ENV.fetch("SENTINELS").split(",").map { |port| {host: "127.0.0.1", port: Integer(port)} },
  network_timeout: 60,
  reconnect_attempts: 60,
  reconnect_delay: 0.1,
  reconnect_delay_max: 1
}

class DayJob
  include Sidekiq::Worker
  sidekiq_retry_in { 1 }

  def perform(text)
    UNIXSocket.open(ENV.fetch("LEDGER")) do |ledger|
      ledger.puts(text)
      raise "the job fails" unless ledger.read == "ok"
    end
  end
end

module Calls
  module_function

  def add(jobs, options = {}) = Sidekiq::Client.push_bulk({"class" => DayJob, "args" => jobs.zip}.merge(options))
  def add_fragile(jobs) = add(jobs, "retry" => 0)
  def add_passing(jobs) = add(jobs)
  def schedule(jobs) = add(jobs, "at" => Time.now.to_f)
  def retry_all(_) = Sidekiq::DeadSet.new.retry_all
  def clean(_) = Sidekiq::DeadSet.new.clear
  def drain(_) = Sidekiq::Queue.new.clear

  def count(_)
    scheduled = Sidekiq::ScheduledSet.new.size + Sidekiq::RetrySet.new.size
    {waiting: Sidekiq::Queue.new.size, scheduled:, failed: Sidekiq::DeadSet.new.size}
  end
end

unless Sidekiq.server?
  $stdout.sync = true
  $stdin.each_line do |line|
    name, count = line.split
    reply = Calls.public_send(name, Array.new(Integer(count)) { $stdin.gets.chomp })
    puts JSON.generate(name == "count" ? reply : {})
  rescue Redis::BaseError => error
    puts JSON.generate(error.message)
  end
end
