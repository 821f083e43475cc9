#include "parallel.h"
#include "fault.h"
#include <atomic>
#include <chrono>
#include <condition_variable>
#include <optional>
#include <thread>

using namespace emulated;

namespace {

struct Job {
	const std::function<void(size_t)> *run;
	size_t n;
	std::atomic<size_t> next{0};
	// The pool's lock guards the remaining fields.
	int helpers = 0;
	std::optional<Failure> failure;
};

// Pool is never destroyed: its threads sleep until the process ends.
struct Pool {
	std::mutex lock;
	std::condition_variable wanted, left;
	Job *job = nullptr; // the active job
	int threads = 0;
};
Pool &pool() {
	static Pool *p = new Pool;
	return *p;
}

void work(Job &j, std::chrono::steady_clock::time_point *until) {
	try {
		catch_fault([&] {
			for (size_t i; (i = j.next++) < j.n;) {
				(*j.run)(i);
				if (until && std::chrono::steady_clock::now() > *until) return;
			}
		});
	} catch (const Failure &f) {
		std::lock_guard<std::mutex> l(pool().lock);
		if (!j.failure) j.failure = f;
		j.next = j.n;
	}
}

void help() {
	Pool &p = pool();
	std::unique_lock<std::mutex> l(p.lock);
	for (;;) {
		p.wanted.wait(l, [&] { return p.job && p.job->next < p.job->n; });
		Job &j = *p.job;
		j.helpers++;
		l.unlock();
		work(j, nullptr);
		l.lock();
		if (--j.helpers == 0) p.left.notify_all();
	}
}

} // namespace

void emulated_parallel(size_t n, const std::function<void(size_t)> &run) {
	// Waking workers takes microseconds, so short jobs run inline.
	auto until = std::chrono::steady_clock::now() + std::chrono::microseconds(30);
	Job j;
	j.run = &run;
	j.n = n;
	work(j, &until);
	if (j.next < n) {
		static const int most = setting("THREADS", std::thread::hardware_concurrency());
		Pool &p = pool();
		std::unique_lock<std::mutex> l(p.lock);
		for (; p.threads < most - 1; p.threads++) std::thread(help).detach();
		Job *outer = p.job;
		p.job = &j;
		p.wanted.notify_all();
		l.unlock();
		work(j, nullptr);
		l.lock();
		p.job = outer;
		p.left.wait(l, [&] { return j.helpers == 0; });
	}
	if (j.failure) throw *j.failure;
}
