// This variable needs a separate shared library; see threads.h.
#include "../cuda/threads.h"

namespace emulated {

__thread Block block{};

} // namespace emulated
