#include "fault.h"
#include <csetjmp>
#include <csignal>

namespace emulated {

static __thread sigjmp_buf *back; // recovery point; nullptr outside emulated code
static __thread void *touched;
static struct sigaction before;

static void on_fault(int signal, siginfo_t *info, void *context) {
	if (back) {
		touched = info->si_addr;
		siglongjmp(*back, 1);
	}
	if (before.sa_flags & SA_SIGINFO) {
		before.sa_sigaction(signal, info, context);
	} else if (before.sa_handler != SIG_IGN && before.sa_handler != SIG_DFL) {
		before.sa_handler(signal);
	} else {
		sigaction(SIGSEGV, &before, nullptr); // The access faults again and terminates the process.
	}
}

static bool install() {
	struct sigaction ours {};
	ours.sa_sigaction = on_fault;
	// Go requires SA_ONSTACK. SA_NODEFER is needed because the handler does not return.
	ours.sa_flags = SA_SIGINFO | SA_ONSTACK | SA_NODEFER;
	return sigaction(SIGSEGV, &ours, &before) == 0;
}

void catch_fault(const std::function<void()> &run) {
	static const bool installed = install();
	sigjmp_buf here, *volatile outer = back;
	if (installed && sigsetjmp(here, 0)) {
		back = outer;
		throw Failure{illegal_address, "a copy or matmul accesses " + describe(touched)};
	}
	back = &here;
	struct Restore {
		sigjmp_buf *to;
		~Restore() { back = to; }
	} restore{outer};
	run();
}

} // namespace emulated
